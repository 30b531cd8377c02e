// Command heal measures how long a cluster takes to heal: from the SIGKILL of a node's server and agent until
// recovery.verified reaches a subscriber. The runs of a database share one cluster: a node falls behind, another is
// killed, the survivors are healed, the node comes back, and the next one is killed.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

// limit bounds each part of a run.
const limit = 5 * time.Minute

type options struct {
	runs, rows               int
	only, program, ace, json string
}

// database is one row of the table.
type database struct {
	name string
	// rows are in the table that has the gap. Nobody writes the further tables.
	rows, tables int
	rtt          time.Duration
	runs         int
}

func databases() []database {
	return []database{
		{name: "200,000 rows", rows: 200_000, runs: 9},
		{name: "2,000,000 rows", rows: 2_000_000, runs: 3},
		{name: "200,000 rows, 1,000 more tables", rows: 200_000, tables: 1000, runs: 9},
		{name: "200,000 rows, 80 ms between nodes", rows: 200_000, rtt: 80 * time.Millisecond, runs: 3},
	}
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, o.program, 0, bench.InitSettings)
	if err != nil {
		return err
	}
	var all figures.Healings
	for _, d := range databases() {
		if !strings.HasSuffix(d.name, o.only) {
			continue
		}
		r := figures.Healing{Name: d.name}
		r.Healer, err = byAgents(ctx, o, d, out)
		if err == nil && o.ace != "" {
			r.ACE, err = byACE(ctx, o, d)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
		all = append(all, r)
	}
	if len(all) == 0 {
		return fmt.Errorf("-only %s: no database's name ends with that", o.only)
	}
	figures.Print(out, all.Table())
	return figures.Save(o.json, setup, all)
}

func parse(args []string) (o options, _ error) {
	flags := flag.NewFlagSet("heal", flag.ContinueOnError)
	flags.IntVar(&o.runs, "runs", 0, "how many nodes are killed for each database; 0: as in the published table")
	flags.IntVar(&o.rows, "rows", 10_000, "rows that the lost node wrote and one survivor lacks")
	flags.StringVar(&o.only, "only", "", "measure the databases whose names end with this")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.ace, "ace", "", "the program of pgEdge ACE; empty measures Healer alone")
	flags.StringVar(&o.json, "out", "bench/out/heal.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.runs < 0 || o.rows < rowsPerTransaction {
		return o, fmt.Errorf("-runs %d, -rows %d: give at least 0 and %d", o.runs, o.rows, rowsPerTransaction)
	}
	return o, nil
}

// byAgents returns the time of each run. A run that does not converge is an error, so that no table leaves it out.
func byAgents(ctx context.Context, o options, d database, out io.Writer) (ms []float64, err error) {
	c, err := newCluster(ctx, o, d)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := bench.StartAgents(ctx, c.Cluster); err != nil {
		return nil, err
	}
	if err := errors.Join(c.subscribe(ctx), c.healthy(ctx)); err != nil {
		return nil, err
	}
	runs := cmp.Or(o.runs, d.runs)
	for n := range runs {
		r, err := c.round(ctx, n)
		if err == nil {
			fmt.Fprintf(out, "%s, without %s: %s\n", d.name, r.lost, r)
		}
		if err == nil && n+1 < runs {
			err = c.restore(ctx, r.lost)
		}
		if err != nil {
			return nil, fmt.Errorf("run %d: %w%s", n+1, err, c.Tails(20))
		}
		ms = append(ms, bench.Milliseconds(r.total))
	}
	return ms, nil
}
