// Command rescue measures how long it takes to apply a gap: with healer's rescue, and
// with the laggard's own apply worker, which catches up with the same backlog, in turns
// and on the same servers.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime/pprof"
	"slices"
	"strings"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

type options struct {
	setup      bench.Setup
	scale      float64
	reps       int
	only       string
	out        string
	cpuProfile string
	healerOnly bool
	memory     bool
	latency    bool
	// spill is this run's own directory.
	spill string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	var o options
	flags := flag.NewFlagSet("rescue", flag.ContinueOnError)
	flags.Float64Var(&o.scale, "scale", 1, "the size of each gap, as a factor")
	flags.IntVar(&o.reps, "reps", 3, "how often each gap is replayed by each of the two")
	flags.StringVar(&o.only, "only", "", "measure the gaps whose names contain this")
	flags.StringVar(&o.out, "out", "bench/out/rescue.json", "the file for the results")
	flags.StringVar(&o.cpuProfile, "cpuprofile", "", "write a CPU profile of the replays there")
	flags.BoolVar(&o.healerOnly, "healer-only", false, "leave PostgreSQL's own apply out, for profiles")
	flags.BoolVar(&o.memory, "memory", false, "replay one transaction of 5,000,000 rows instead, and print the resident memory")
	flags.BoolVar(&o.latency, "latency", false, "replay gaps of one transaction instead, and print how long they take")
	if err := flags.Parse(args); err != nil {
		return err
	}
	o.setup, err = bench.Describe(ctx, args, "", 0)
	if err != nil {
		return err
	}
	o.spill, err = os.MkdirTemp("", "healer-bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.spill)) }()
	switch {
	case o.memory:
		return memory(ctx, o, out)
	case o.latency:
		return latency(ctx, o, out)
	}
	return race(ctx, o, out)
}

// race measures all gaps.
func race(ctx context.Context, o options, out io.Writer) (err error) {
	if o.cpuProfile != "" {
		f, err := os.Create(o.cpuProfile)
		if err != nil {
			return err
		}
		if err := pprof.StartCPUProfile(f); err != nil {
			return errors.Join(err, f.Close())
		}
		defer func() { pprof.StopCPUProfile(); err = errors.Join(err, f.Close()) }()
	}
	results := figures.Replays{}
	for _, w := range workloads() {
		w.name = fmt.Sprintf(w.name, w.scaled(o.scale))
		if !strings.Contains(w.name, o.only) {
			continue
		}
		r, err := measure(ctx, w, o, out)
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		results.Cases = append(results.Cases, r)
	}
	fmt.Fprint(out, results.Table())
	if o.healerOnly {
		return nil
	}
	return figures.Save(o.out, o.setup, results)
}

// measure replays one gap, by healer first and by PostgreSQL first in turns.
func measure(ctx context.Context, w workload, o options, out io.Writer) (r figures.Replay, err error) {
	c, err := newCluster(ctx, w, o.scale)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	r = figures.Replay{Name: w.name}
	healer := func() error {
		took, _, err := c.heal(ctx, o.spill)
		r.Healers, r.HealerCPU = append(r.Healers, took.Seconds()), c.cpu
		return err
	}
	native := func() error {
		took, err := c.resume(ctx)
		r.Natives, r.NativeCPU = append(r.Natives, took.Seconds()), c.cpu
		return err
	}
	for rep := range o.reps {
		turns := []func() error{healer, native}
		if o.healerOnly {
			turns = turns[:1]
		}
		if rep%2 == 1 {
			slices.Reverse(turns)
		}
		for _, turn := range turns {
			for _, do := range []func() error{func() error { return c.reset(ctx) }, turn, func() error { return c.check(ctx) }} {
				if err := do(); err != nil {
					return r, err
				}
			}
		}
		fmt.Fprintf(out, "%s, %d of %d: healer %.2f s, PostgreSQL %.2f s\n", w.name, rep+1, o.reps, last(r.Healers), last(r.Natives))
	}
	r.Healer, r.Native = bench.Median(r.Healers), bench.Median(r.Natives)
	if w.bare != nil {
		r.BareCPU, err = c.alone(ctx, w.bare(w.scaled(o.scale)))
	}
	return r, err
}

func last(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	return v[len(v)-1]
}
