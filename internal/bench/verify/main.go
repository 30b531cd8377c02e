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

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

type options struct {
	rows, large, differing int
	batch, rate            int
	whole, drift           bool
	reps, major            int
	program, ace, json     string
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
	flags.StringVar(&o.json, "out", "bench/out/verify.json", "the file for the cost under load; -whole and -jobs are added to its name for the other results")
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

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, o.program, o.major, bench.InitSettings)
	if err != nil {
		return err
	}
	// Each part has a file of its own, so that a run of one part leaves the results of the others. What was measured
	// is saved at once: a large table takes long, and may not fit.
	var whole, load, jobs figures.Verify
	save := func(part string, results figures.Verify) error {
		return figures.Save(strings.TrimSuffix(o.json, ".json")+part+".json", setup, results)
	}
	for _, size := range []struct {
		rows, reps int
		cases      []int // how many rows differ
	}{{o.rows, o.reps, []int{0, o.differing}}, {o.large, 1, []int{0}}} {
		if size.rows > 0 && o.whole {
			more, err := measure(ctx, o, size.rows, size.reps, size.cases)
			if err != nil {
				return err
			}
			whole.Cases = append(whole.Cases, more...)
			if err := save("-whole", whole); err != nil {
				return err
			}
		}
		if size.rows > 0 && o.drift {
			r, err := drift(ctx, o, size.rows)
			if err != nil {
				return err
			}
			load.Cases = append(load.Cases, r)
			if err := save("", load); err != nil {
				return err
			}
		}
	}
	for _, j := range o.jobs() {
		r, err := j.measure(ctx, o)
		if err != nil {
			return err
		}
		jobs.Jobs = append(jobs.Jobs, r)
		if err := save("-jobs", jobs); err != nil {
			return err
		}
	}
	figures.Print(out, whole.WholeTable(), load.LoadTable(), jobs.JobTable())
	return nil
}

func median[T cmp.Ordered](all []T) T {
	all = slices.Sorted(slices.Values(all))
	return all[len(all)/2]
}

func seconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }
