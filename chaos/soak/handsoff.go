package soak

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/app"
	"healer/chaos/internal/wallets"
	"healer/internal/concurrent/beat"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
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

// awaitTriggers waits until every node records its schema changes, if the scenario asks for that.
func (r *run) awaitTriggers(ctx context.Context) error {
	if !r.s.DDLTriggers {
		return nil
	}
	return localcluster.Await(ctx, r.telling(func(ctx context.Context) error {
		for _, n := range r.nodes() {
			if active, err := localpg.Value[bool](ctx, n.On, `select healer_ddl.active()`); !active {
				return errors.Join(fmt.Errorf("the event triggers that replicate DDL did not become active on %s in time; see its agent's log", n.Name), err)
			}
		}
		return nil
	}))
}

// startApp starts the application of a hands-off run.
func (r *run) startApp(ctx context.Context) (err error) {
	if !r.s.HandsOff {
		return nil
	}
	if hasWallets(r.s) {
		o := wallets.Options{Nodes: r.nodes(), Lost: r.s.Expect.Lost, Seed: r.s.Seed, Start: r.out.Run.Start}
		r.wallets = wallets.Start(context.WithoutCancel(ctx), o)
		return nil
	}
	r.app, err = app.Start(context.WithoutCancel(ctx), app.Options{Nodes: r.nodes(), Seed: r.s.Seed, Start: r.out.Run.Start, Rivals: r.s.Rivals})
	return err
}

// converge waits until the cluster is healthy and the application's rows are right. Then, or when the time
// is up, each row must be as its last writer left it, or be named in the status.
func (r *run) converge(ctx context.Context) {
	if r.app == nil {
		return
	}
	record, end := r.app.Stop(), time.Now().Add(r.lim.Settle+comparing)
	r.out.app = record
	var wrong []app.Wrong
	rests := r.telling(func(ctx context.Context) (err error) {
		wrong, err = r.judgeApp(ctx, record)
		if err == nil && len(wrong) > 0 {
			err = fmt.Errorf("%d rows are wrong, such as %s", len(wrong), wrong[0])
		}
		return cmp.Or(err, r.lab.Healthy(ctx))
	})
	for rests(ctx) != nil && time.Now().Before(end) && beat.Sleep(ctx, time.Second) {
		said := r.statusText(ctx)
		if r.s.Rivals && strings.Contains(said, question) {
			r.answer(ctx)
		}
		if strings.Contains(said, inDoubt) && !slices.ContainsFunc(wrong, func(w app.Wrong) bool { return !names(said, w) }) {
			break // only a person ends that
		}
	}
	said := r.statusText(ctx)
	r.out.status = said
	unnamed := slices.DeleteFunc(slices.Clone(wrong), func(w app.Wrong) bool { return names(said, w) })
	if strings.Contains(said, unconverted) { // also if the rows happen to be right: only a person can tell
		r.out.Run.NeedsPerson = []string{unconverted}
	} else if len(unnamed) < len(wrong) {
		r.out.Run.NeedsPerson = []string{"named_rows"}
	}
	for i, w := range unnamed {
		if i == maxWrong {
			r.violate("converged", "and %d more", len(unnamed)-i)
			break
		}
		r.violate("converged", "%s", w)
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

func (r *run) judgeApp(ctx context.Context, record app.Record) ([]app.Wrong, error) {
	ctx, cancel := context.WithTimeout(ctx, r.lim.Patience)
	defer cancel()
	var all []app.State
	for _, n := range r.nodes() {
		s, err := app.Read(ctx, n)
		if err != nil {
			return []app.Wrong{{Detail: err.Error()}}, err
		}
		all = append(all, s)
	}
	return app.Judge(record, all), nil
}

// statusText returns the statuses of all agents that answer, as JSON with one value a line.
func (r *run) statusText(ctx context.Context) string {
	var text strings.Builder
	out := json.NewEncoder(&text)
	out.SetIndent("", " ")
	for _, n := range r.lab.Names() {
		if s, err := r.lab.Cluster().Status(ctx, n); err == nil {
			_ = out.Encode(s) // it has just been decoded
		}
	}
	return text.String()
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
