// Command detect measures how soon agents see a failure, and how often they report one that is none. Plain memberlist
// meets the same faults beside them. Those of the network need root.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

type options struct {
	trials              int
	only, program, json string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	if len(args) > 2 && args[0] == memberCommand {
		return runMember(ctx, args[1], args[2], args[3:], out)
	}
	var o options
	flags := flag.NewFlagSet("detect", flag.ContinueOnError)
	flags.IntVar(&o.trials, "trials", 5, "how often each fault is made, on the nodes in turn")
	flags.StringVar(&o.only, "only", "", "make the faults whose names contain this")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/detect.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if o.trials < 1 {
		return fmt.Errorf("-trials %d: give at least 1", o.trials)
	}
	setup, err := bench.Describe(ctx, args, o.program, 0, bench.InitSettings)
	if err != nil {
		return err
	}
	var all figures.Detections
	for _, f := range faults() {
		if !strings.Contains(f.name, o.only) {
			continue
		}
		r, err := measure(ctx, o, f)
		if err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		fmt.Fprint(out, r.Row())
		all = append(all, r)
	}
	if len(all) == 0 {
		return fmt.Errorf("-only %s: no fault has that in its name", o.only)
	}
	figures.Print(out, all.Table())
	return figures.Save(o.json, setup, all)
}

func measure(ctx context.Context, o options, f fault) (_ figures.Detection, err error) {
	ctx, cancel := context.WithCancel(ctx) // ends the hosts' proxies
	defer cancel()
	l := &lab{fault: f, result: figures.Detection{Name: f.name}}
	defer func() { err = errors.Join(err, l.close()) }()
	if err := l.start(ctx, o.program); err != nil {
		return l.result, err
	}
	for i := range o.trials {
		if err := l.trial(ctx, nodes()[i%len(nodes())]); err != nil {
			return l.result, fmt.Errorf("trial %d: %w%s", i+1, err, l.Tails(20))
		}
	}
	return l.result, nil
}
