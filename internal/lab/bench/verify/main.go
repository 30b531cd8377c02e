// Command verify times the comparison of a table on two real servers, and that of pgEdge
// ACE on the same servers, in turns. It also measures what the continuous comparison costs.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"healer/internal/lab/bench/bench"
)

type options struct {
	rows, large, differing int
	batch, rate            int
	whole, drift           bool
	reps, major            int
	program, ace, json     string
	docs                   bool
	span                   time.Duration
}

func main() { bench.Main(run) }

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("verify", flag.ContinueOnError)
	flags.IntVar(&o.rows, "rows", 2_000_000, "rows of the table; 0 leaves it out")
	flags.IntVar(&o.large, "large", 20_000_000, "rows of a larger one, which is compared once; 0 leaves it out")
	flags.IntVar(&o.differing, "differing", 1000, "rows that differ in the second case, scattered over the table")
	flags.IntVar(&o.batch, "batch", 3_000_000, "rows of one UPDATE, which is measured without agents and with them; 0 leaves it out")
	flags.IntVar(&o.rate, "rate", 6000, "new rows a second that one node writes for -span, likewise; 0 leaves it out")
	flags.BoolVar(&o.whole, "whole", true, "time the comparison of whole tables")
	flags.BoolVar(&o.drift, "drift", true, "also measure what hands-off agents cost under load, and how soon they repair a row that drifts apart")
	flags.DurationVar(&o.span, "span", time.Minute, "how long the processor time is measured, without agents and with them: a multiple of 10s, the length of a round")
	flags.IntVar(&o.reps, "reps", 3, "how often each case is measured; the median counts")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version; 0: the newest there is")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.ace, "ace", "", "the program of pgEdge ACE; empty measures Healer alone")
	flags.StringVar(&o.json, "out", "bench/out/verify.json", "the file for the results")
	flags.BoolVar(&o.docs, "docs", false, "rewrite the tables in docs/verify.md and docs/performance.md")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.rows < 0 || o.reps < 1 || o.differing < 1 || o.rows > 0 && o.differing > o.rows {
		return o, errors.New("-reps must be 1 at least, -rows 0, -differing between 1 and -rows")
	}
	if o.batch < 0 || o.rate < 0 || o.rate%insertsPerSecond != 0 {
		return o, fmt.Errorf("-batch must be 0 at least, -rate a multiple of %d", insertsPerSecond)
	}
	return o, nil
}

// jobs are those that are not left out.
func (o options) jobs() (all []job) {
	if o.rate > 0 {
		all = append(all, newRows(o.rate, o.span))
	}
	if o.batch > 0 {
		all = append(all, oneUpdate(o.batch))
	}
	return all
}

// result is the result of one case.
type result struct {
	Name   string  `json:"name"`
	Rows   int     `json:"rows"`
	Healer float64 `json:"healer_s"`
	Peer   float64 `json:"peer_s,omitempty"`
	// Ratio is how many times as long the peer takes.
	Ratio float64 `json:"ratio,omitempty"`
	// Memory is the peak of Healer's memory, in MB.
	Memory float64 `json:"healer_mb,omitempty"`
	// FoundAfter is, for a row that drifts apart beside hands-off agents, how long it takes to be repaired. With is
	// what each node costs under load with them, Without what it costs without agents. More is by how many percent
	// a transaction is dearer with them.
	FoundAfter float64 `json:"found_after_s,omitempty"`
	Without    cost    `json:"without,omitzero"`
	With       cost    `json:"with,omitzero"`
	More       float64 `json:"more_pct,omitempty"`
}

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	var results struct {
		Cases []result    `json:"cases"`
		Jobs  []jobResult `json:"jobs,omitempty"`
	}
	// What was measured is saved at once: a large table takes long, and may not fit.
	add := func(more []result, err error) error {
		if err != nil {
			return err
		}
		results.Cases = append(results.Cases, more...)
		return bench.WriteJSON(o.json, results)
	}
	for _, size := range []struct {
		rows, reps int
		cases      []int // how many rows differ
	}{{o.rows, o.reps, []int{0, o.differing}}, {o.large, 1, []int{0}}} {
		if size.rows == 0 {
			continue
		}
		if o.whole {
			if err := add(measure(ctx, o, size.rows, size.reps, size.cases)); err != nil {
				return err
			}
		}
		if !o.drift {
			continue
		}
		r, err := drift(ctx, o, size.rows)
		if err := add([]result{r}, err); err != nil {
			return err
		}
	}
	for _, j := range o.jobs() {
		r, err := j.measure(ctx, o)
		results.Jobs = append(results.Jobs, r)
		if err := add(nil, err); err != nil {
			return err
		}
	}
	for _, t := range []struct{ page, name, head, rows string }{
		{"docs/verify.md", "bench-verify", wholeHead, rowsOf(results.Cases, wholeRow)},
		{"docs/performance.md", "bench-load", loadHead, rowsOf(results.Cases, loadRow)},
		{"docs/performance.md", "bench-jobs", jobHead, rowsOf(results.Jobs, jobRow)},
	} {
		if t.rows == "" {
			continue
		}
		fmt.Fprintln(out, t.head+t.rows)
		if o.docs {
			err = errors.Join(err, bench.Rewrite(t.page, t.name, t.head+t.rows))
		}
	}
	return err
}

const (
	wholeHead = "| rows | case | Healer s | ACE s | ratio | Healer's memory, MB |\n|---:|---|---:|---:|---:|---:|\n"
	loadHead  = "| rows | transactions a second on each node | a row that drifts apart is repaired after s | without agents | with them: mesh + agent + its sessions | share | more |\n" +
		"|---:|---:|---:|---:|---:|---:|---:|\n"
)

func rowsOf[T any](results []T, row func(T) string) string {
	var b strings.Builder
	for _, r := range results {
		b.WriteString(row(r))
	}
	return b.String()
}

func wholeRow(r result) string {
	if r.FoundAfter > 0 {
		return ""
	}
	return fmt.Sprintf("| %d | %s | %.2f | %.2f | %.1f | %.0f |\n", r.Rows, r.Name, r.Healer, r.Peer, r.Ratio, r.Memory)
}

func loadRow(r result) string {
	if r.FoundAfter == 0 {
		return ""
	}
	return fmt.Sprintf("| %d | %.0f | %.1f | %.1f | %.1f + %.1f + %.1f | %.1f %% | %.1f %% |\n", r.Rows, min(r.Without.Rate, r.With.Rate), r.FoundAfter,
		r.Without.total(), r.With.Mesh, r.With.Agent, r.With.Server, r.With.share(), r.More)
}

func median[T cmp.Ordered](all []T) T {
	all = slices.Sorted(slices.Values(all))
	return all[len(all)/2]
}

func seconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }
