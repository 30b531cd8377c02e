package soak

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/app"
	"healer/chaos/internal/ledger"
	"healer/chaos/report"
)

const (
	// comparing is the time that the application's rows get on top of Limits.Settle: two minutes in all.
	comparing = 30 * time.Second
	// question is the finding with which Healer asks about a duplicate.
	question = "duplicate_undecided"
	// unconverted is the reason with which it names rows that may have a value from before a release.
	unconverted = "schema_unconverted"
	// namedRows stands for a status that names wrong rows for another reason.
	namedRows = "named_rows"
	// inDoubt begins the remedy that comes with their keys.
	inDoubt = "check these rows"
)

// everyday runs package app beside the ordinary clients.
type everyday struct {
	ordinary
	app *app.App
}

func prepareEveryday(ctx context.Context, r *run) (application, error) {
	return &everyday{ordinary: ordinary{run: r}}, r.stock(ctx, app.Stock())
}

func (e *everyday) start(ctx context.Context) (err error) {
	if err := e.ordinary.start(ctx); err != nil {
		return err
	}
	var clients []func(context.Context)
	e.app, clients, err = app.New(ctx, e.scene(), e.s.Rivals)
	e.write(ctx, clients)
	e.line.world = struct {
		fault.World
		fault.Application
		*app.App
	}{e.lab, e.work, e.app}
	return err
}

func (e *everyday) describe(*report.Result) map[string]any {
	if e.app == nil { // it was not started
		return nil
	}
	return map[string]any{"application.json": e.app.Record()}
}

// judge waits until the cluster is healthy and the application's rows are right. Then, or when the time
// is up, each row must be as its last writer left it, or be named in the status.
func (e *everyday) judge(ctx context.Context) {
	var wrong, unnamed []app.Wrong
	var said string
	_ = e.poll(ctx, e.lim.Settle+comparing, func(ctx context.Context) error { // the last look counts in any case
		wrong = e.wrongRows(ctx)
		err := e.lab.Healthy(ctx)
		if len(wrong) > 0 {
			err = fmt.Errorf("%d rows are wrong, such as %s", len(wrong), wrong[0])
		}
		said = e.statusText(ctx)
		unnamed = slices.DeleteFunc(slices.Clone(wrong), func(w app.Wrong) bool { return names(said, w) })
		if err != nil && e.s.Rivals && strings.Contains(said, question) {
			e.answer(ctx)
		} else if strings.Contains(said, inDoubt) && len(unnamed) == 0 {
			return nil // only a person ends that
		}
		return err
	})
	if strings.Contains(said, unconverted) { // also if the rows happen to be right: only a person can tell
		e.needs(unconverted)
	} else if len(unnamed) < len(wrong) {
		e.needs(namedRows)
	}
	var details []string
	for _, w := range unnamed {
		details = append(details, w.String())
	}
	e.found(ledger.Violations("converged", details)...)
}

// unlisted matches a report of more rows in doubt than a status lists.
var unlisted = regexp.MustCompile(`unconverted values may remain in (all rows|the rows with [^;]*, and \d+ more)`)

// names reports whether a status has a line with the table and the key of a row, or one that doubts its whole column.
func names(status string, w app.Wrong) bool {
	return w.Table != "" && slices.ContainsFunc(strings.Split(status, "\n"), func(line string) bool {
		whole := w.WrongPrice() && unlisted.MatchString(line)
		return strings.Contains(line, app.Namespace+"."+w.Table) && (whole || strings.Contains(line, "("+w.Key+")"))
	})
}

func (e *everyday) wrongRows(ctx context.Context) []app.Wrong {
	ctx, cancel := context.WithTimeout(ctx, e.lim.Patience)
	defer cancel()
	all, err := e.app.Read(ctx)
	if err != nil {
		return []app.Wrong{{Detail: err.Error()}}
	}
	return app.Judge(e.app.Record(), all)
}

// answer chooses between rivals, as the operator. If the command fails, the question stays and is answered again.
func (r *run) answer(ctx context.Context) {
	node := r.lab.Names()[0]
	r.decided(history.Decision{Code: question, Node: node, For: node}, "--keep")
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	if err := r.lab.Operate(ctx, node, "link", "heal", "--keep", node, "--yes"); err != nil {
		r.log("the operator's answer has failed: %v", err)
	}
}
