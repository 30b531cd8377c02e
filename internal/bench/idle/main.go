// Command idle measures what Healer costs a cluster in which nothing happens: the
// processor time of the agents and of the servers, the statements that the servers run,
// and the WAL that they write.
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

type options struct {
	nodes         []int
	length, rest  time.Duration
	program, json string
	major         int
	tables        int
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, o.program, o.major, bench.InitSettings)
	if err != nil {
		return err
	}
	var r figures.Idle
	for _, n := range o.nodes {
		c, err := measure(ctx, o, n)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", n, err)
		}
		r.Cases = append(r.Cases, c)
	}
	fmt.Fprint(out, r.Table())
	return figures.Save(o.json, setup, r)
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("idle", flag.ContinueOnError)
	nodes := flags.String("nodes", "3,5", "sizes of the clusters, with commas")
	flags.DurationVar(&o.length, "for", 40*time.Second, "how long each cluster is measured")
	flags.DurationVar(&o.rest, "settle", 20*time.Second, "how long agents run before they are measured")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version; 0: the newest there is")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.IntVar(&o.tables, "tables", 1, "how many tables the database has")
	flags.StringVar(&o.json, "out", "bench/out/idle.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.nodes, err = bench.Numbers("nodes", *nodes, 2)
	return o, err
}
