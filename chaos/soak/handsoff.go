package soak

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/app"
	"healer/chaos/report"
	"healer/internal/concurrent/beat"
)

const (
	// comparing is the time that the application's rows get on top of Limits.Settle: two minutes in all.
	comparing = 30 * time.Second
	// question is the finding with which Healer asks about a duplicate.
	question = "duplicate_undecided"
	// unconverted is the reason with which it names rows that may have a value from before a release.
	unconverted = "schema_unconverted"
	// inDoubt begins the remedy that comes with their keys.
	inDoubt = "check these rows"
	// maxWrong is how many wrong rows are reported one by one.
	maxWrong = 10
)

// everyday runs package app beside the ordinary clients.
type everyday struct {
	ordinary
	app    *app.App
	record app.Record
}

func prepareEveryday(ctx context.Context, r *run) (application, error) {
	return &everyday{ordinary: ordinary{run: r}}, r.stock(ctx, app.Stock())
}

func (e *everyday) start(ctx context.Context) (err error) {
	if err := e.ordinary.start(ctx); err != nil {
		return err
	}
	o := app.Options{Nodes: e.nodes(), Seed: e.s.Seed, Start: e.out.Run.Start, Rivals: e.s.Rivals}
	e.app, err = app.Start(context.WithoutCancel(ctx), o)
	e.line.world = struct {
		fault.World
		fault.Application
		*app.App
	}{e.lab, e.work, e.app}
	return err
}

func (e *everyday) stop(ctx context.Context) {
	if e.app != nil {
		e.record = e.app.Stop()
	}
	e.ordinary.stop(ctx)
}

func (e *everyday) describe(*report.Result) map[string]any {
	return map[string]any{"application.json": e.record}
}

// judge waits until the cluster is healthy and the application's rows are right. Then, or when the time
// is up, each row must be as its last writer left it, or be named in the status.
func (e *everyday) judge(ctx context.Context) {
	end := time.Now().Add(e.lim.Settle + comparing)
	var wrong []app.Wrong
	rests := e.telling(func(ctx context.Context) (err error) {
		wrong, err = e.wrongRows(ctx)
		if err == nil && len(wrong) > 0 {
			err = fmt.Errorf("%d rows are wrong, such as %s", len(wrong), wrong[0])
		}
		return cmp.Or(err, e.lab.Healthy(ctx))
	})
	for rests(ctx) != nil && time.Now().Before(end) && beat.Sleep(ctx, time.Second) {
		said := e.statusText(ctx)
		if e.s.Rivals && strings.Contains(said, question) {
			e.answer(ctx)
		}
		if strings.Contains(said, inDoubt) && !slices.ContainsFunc(wrong, func(w app.Wrong) bool { return !names(said, w) }) {
			break // only a person ends that
		}
	}
	said := e.statusText(ctx)
	e.out.status = said
	unnamed := slices.DeleteFunc(slices.Clone(wrong), func(w app.Wrong) bool { return names(said, w) })
	if strings.Contains(said, unconverted) { // also if the rows happen to be right: only a person can tell
		e.out.Run.NeedsPerson = []string{unconverted}
	} else if len(unnamed) < len(wrong) {
		e.out.Run.NeedsPerson = []string{"named_rows"}
	}
	for i, w := range unnamed {
		if i == maxWrong {
			e.violate("converged", "and %d more", len(unnamed)-i)
			break
		}
		e.violate("converged", "%s", w)
	}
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

func (e *everyday) wrongRows(ctx context.Context) ([]app.Wrong, error) {
	ctx, cancel := context.WithTimeout(ctx, e.lim.Patience)
	defer cancel()
	var all []app.State
	for _, n := range e.nodes() {
		s, err := app.Read(ctx, n)
		if err != nil {
			return []app.Wrong{{Detail: err.Error()}}, err
		}
		all = append(all, s)
	}
	return app.Judge(e.record, all), nil
}

// answer chooses between rivals, as the operator. If the command fails, the question stays and is answered again.
func (r *run) answer(ctx context.Context) {
	node := r.lab.Names()[0]
	if d := (history.Decision{Code: question, Node: node, For: node}); !slices.Contains(r.out.Run.Decisions, d) {
		r.out.Run.Decisions = append(r.out.Run.Decisions, d)
	}
	ctx, cancel := context.WithTimeout(ctx, r.lim.Settle)
	defer cancel()
	if err := r.lab.Operate(ctx, node, "link", "heal", "--keep", node, "--yes"); err != nil {
		r.log("the operator's answer has failed: %v", err)
	}
}
