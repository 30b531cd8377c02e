// Command verify times the comparison of a table on two servers, by healer verify and by pgEdge ACE in turns.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

type options struct {
	rows, differing, runs int
	program, ace, json    string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	var o options
	flags := flag.NewFlagSet("verify", flag.ContinueOnError)
	flags.IntVar(&o.rows, "rows", 1_000_000, "rows of the table")
	flags.IntVar(&o.differing, "differing", 1000, "rows that differ in the second case, scattered over the table")
	flags.IntVar(&o.runs, "runs", 3, "how often each case is measured")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.ace, "ace", "", "the program of pgEdge ACE; empty measures Healer alone")
	flags.StringVar(&o.json, "out", "bench/out/verify.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if min(o.runs, o.differing) < 1 || o.differing > o.rows/2 {
		return fmt.Errorf("-runs %d, -differing %d: give at least 1, and at most half of -rows", o.runs, o.differing)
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
