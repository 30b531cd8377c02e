// Command heal measures how long a cluster takes to heal: from the SIGKILL of a node's
// server and agent until recovery.verified reaches a subscriber. The same real cluster is
// used for all runs: a node falls behind, another is killed, the survivors are healed,
// the node comes back, and the next one is killed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"healer/internal/bench/bench"
)

type options struct {
	setup                    bench.Setup
	runs, rows, nodes, major int
	// tables are those that nobody writes, beside those that are written.
	tables int
	// touched is how many tables the gap's rows are spread over, rtt the round-trip time between any two nodes.
	touched  int
	rtt      time.Duration
	durable  bool
	program  string
	out, svg string
	kill     string
	keep     string
	limit    time.Duration
	// filled are the sizes of the table for a race against ace, fill that of this cluster.
	filled []int
	fill   int
	ace    string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	o.setup, err = bench.Describe(ctx, args, o.program, o.major, bench.InitSettings)
	if err != nil {
		return err
	}
	if len(o.filled) > 0 {
		return races(ctx, o, out)
	}
	c, err := newCluster(ctx, o, out)
	if err != nil {
		return err
	}
	rounds, err := measure(ctx, c, o, out)
	err = errors.Join(err, c.close())
	if len(rounds) == 0 {
		return err
	}
	r := summarize(rounds, o)
	fmt.Fprint(out, r.Table())
	return errors.Join(err, write(r, o), failed(r))
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("heal", flag.ContinueOnError)
	flags.IntVar(&o.runs, "runs", 100, "how many nodes are killed, one after the other")
	flags.IntVar(&o.rows, "rows", 10_000, "rows that the lost node wrote and one survivor lacks")
	flags.IntVar(&o.tables, "tables", 0, "further tables, which nobody writes")
	flags.IntVar(&o.touched, "touched", 1, "tables that these rows are spread over")
	flags.DurationVar(&o.rtt, "rtt", 0, "the round-trip time between nodes, such as 80ms; each agent is beside its own")
	flags.IntVar(&o.nodes, "nodes", 3, "nodes of the cluster")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version; 0: the newest there is")
	flags.BoolVar(&o.durable, "durable", true, "servers that wait for the disk, as in production")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.out, "out", "bench/out/heal.json", "the file for the results; -rtt and -touched are added to its name, as in heal-80ms-200tables.json")
	flags.StringVar(&o.svg, "svg", "bench/out/heal.svg", "the file for the plot")
	flags.StringVar(&o.kill, "kill", "", "kill this node each time; empty: each in its turn")
	flags.StringVar(&o.keep, "logs", "", "keep the agents' logs in this directory")
	flags.DurationVar(&o.limit, "limit", 2*time.Minute, "the longest that each part of a run may take")
	filled := flags.String("filled", "",
		"sizes of the table, with commas: heal with each, beside pgEdge ACE if -ace names it")
	flags.StringVar(&o.ace, "ace", "", "the program of pgEdge ACE")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	switch {
	case o.runs < 1:
		return o, fmt.Errorf("-runs %d: give at least 1", o.runs)
	case o.rows < rowsPerTransaction:
		return o, fmt.Errorf("-rows %d: give at least %d", o.rows, rowsPerTransaction)
	case o.touched < 1 || o.touched > o.rows/rowsPerTransaction:
		return o, fmt.Errorf("-touched %d: give at least 1, and %d -rows for each", o.touched, rowsPerTransaction)
	case o.rtt < 0:
		return o, fmt.Errorf("-rtt %s: give 0 or more", o.rtt)
	case o.nodes < 3:
		return o, fmt.Errorf("-nodes %d: give at least 3, so that a majority survives", o.nodes)
	}
	if _, err := os.Stat(o.program); err != nil {
		return o, fmt.Errorf("-program: %w: make build", err)
	}
	if *filled != "" {
		o.filled, err = bench.Numbers("filled", *filled, 0)
	}
	return o, err
}

// measure makes the runs. A run that fails counts as one that did not converge; when the
// cluster cannot be restored after it, the bench ends with the results so far.
func measure(ctx context.Context, c *cluster, o options, out io.Writer) ([]round, error) {
	var rounds []round
	begin := time.Now()
	for n := range o.runs {
		r, err := c.round(ctx, n)
		if ctx.Err() != nil {
			return rounds, context.Cause(ctx)
		}
		rounds = append(rounds, r)
		said := r.String()
		if err != nil {
			said = "did not converge: " + err.Error()
		}
		left := time.Since(begin) / time.Duration(n+1) * time.Duration(o.runs-n-1)
		fmt.Fprintf(out, "%3d of %d, without %s: %s; %s left\n", n+1, o.runs, r.lost, said, left.Round(time.Second))
		if err := c.restore(ctx, r.lost); err != nil {
			return rounds, fmt.Errorf("%s did not rejoin after run %d: %w%s", r.lost, n+1, err, c.Tails(20))
		}
	}
	return rounds, nil
}
