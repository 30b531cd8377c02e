// Command ddl measures how long a migration holds up the writers of all nodes, and checks their rows.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

const (
	nodes = 3
	// limit bounds each run.
	limit      = 2 * time.Minute
	writeEvery = 10 * time.Millisecond
	// Clients write for warmFor before a migration, and for watchFor after it: agents look at it only then.
	warmFor, watchFor = time.Second, 5 * time.Second
)

type options struct {
	tables, runs  int
	program, json string
	rtt           time.Duration
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	var o options
	flags := flag.NewFlagSet("ddl", flag.ContinueOnError)
	flags.IntVar(&o.tables, "tables", 1, "further tables, which nobody writes")
	flags.IntVar(&o.runs, "runs", nodes, "how often each migration is made, on the nodes in turn")
	flags.DurationVar(&o.rtt, "rtt", 40*time.Millisecond, "the round trip between the nodes")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/ddl.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if min(o.runs, o.tables) < 1 {
		return fmt.Errorf("-runs %d, -tables %d: give at least 1", o.runs, o.tables)
	}
	setup, err := bench.Describe(ctx, args, o.program, 0, bench.InitSettings)
	if err != nil {
		return err
	}
	all, err := measure(ctx, o)
	if err != nil {
		return err
	}
	figures.Print(out, all.Table())
	return figures.Save(o.json, setup, all)
}
