// Command ddl measures the event triggers that record schema changes: how soon a change is on all nodes, how long
// replication stands still for it, what they cost an application that makes temporary tables, and how long a
// migration holds up the writers of other nodes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
)

const (
	nodes = 3
	// limit bounds each wait.
	limit = 2 * time.Minute
)

type options struct {
	setup          bench.Setup
	tables         []int
	runs, major    int
	program, json  string
	only, lockJSON string
	rtt            time.Duration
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
	if o.only != "triggers" {
		if err := runLock(ctx, o, out); err != nil || o.only == "lock" {
			return err
		}
	}
	var r figures.DDL
	for _, tables := range o.tables {
		if err := measure(ctx, &r, o, tables); err != nil {
			return fmt.Errorf("with %d tables: %w", tables, err)
		}
	}
	fmt.Fprint(out, r.ChangeTable(), "\n", r.TemporaryTable())
	return figures.Save(o.json, o.setup, r)
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("ddl", flag.ContinueOnError)
	tables := flags.String("tables", "10,10000",
		"how many tables the database has, with commas; temporary tables are timed with the first")
	flags.IntVar(&o.runs, "runs", nodes, "how often each change is made, on the nodes in turn")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version, 17 or later; 0: the newest there is")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/ddl.json", "the file for the results")
	flags.StringVar(&o.lockJSON, "out-lock", "bench/out/ddl-lock.json", "the file for those of the lock")
	flags.StringVar(&o.only, "only", "", "measure only this part: lock or triggers")
	flags.DurationVar(&o.rtt, "rtt", 40*time.Millisecond, "the round trip between the nodes, for the lock")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if !slices.Contains([]string{"", "lock", "triggers"}, o.only) {
		return o, fmt.Errorf("-only %s: use lock or triggers", o.only)
	}
	if o.runs < 1 {
		return o, fmt.Errorf("-runs %d: give at least 1", o.runs)
	}
	o.tables, err = bench.Numbers("tables", *tables, 1)
	return o, err
}

// measure adds the figures of a cluster with so many tables.
func measure(ctx context.Context, r *figures.DDL, o options, tables int) (err error) {
	servers := bench.WithTables(nodes, o.major, tables)
	servers.Load = append(servers.Load, beatsSQL)
	c, err := localcluster.Start(ctx, servers, bench.Agents(o.program))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := bench.StartAgents(ctx, c); err != nil {
		return err
	}
	changes, err := timeChanges(ctx, c.Mesh, tables, o.runs)
	if err != nil {
		return err
	}
	r.Changes = append(r.Changes, changes...)
	if err := localcluster.AwaitWithin(ctx, limit, c.Healthy); err != nil || r.Temporary != nil {
		return err
	}
	r.Temporary, err = timeTemporary(ctx, c.Mesh.Nodes()[0])
	return err
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
