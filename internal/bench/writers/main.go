// Command writers measures what clients on all three nodes get without agents and with them, and how soon agents make
// conflicting rows equal.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
)

// runLimit bounds the work on one cluster.
const runLimit = 15 * time.Minute

type options struct {
	runs, seconds, rows int
	program, json       string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	var o options
	flags := flag.NewFlagSet("writers", flag.ContinueOnError)
	flags.IntVar(&o.runs, "runs", 3, "how often each cluster is made and measured; the median counts")
	flags.IntVar(&o.seconds, "seconds", 10, "how long each rate is measured")
	flags.IntVar(&o.rows, "rows", 100_000, "how many rows each node has; more than it can update in that time")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/writers.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if min(o.runs, o.seconds) < 1 || o.rows < sharedRows {
		return fmt.Errorf("-runs %d, -seconds %d, -rows %d: give at least 1, 1 and %d", o.runs, o.seconds, o.rows, sharedRows)
	}
	setup, err := bench.Describe(ctx, args, o.program, 0, bench.InitSettings)
	if err != nil {
		return err
	}
	var all figures.Writers
	for range o.runs {
		bare, err := measure(ctx, o, false)
		if err != nil {
			return fmt.Errorf("without agents: %w", err)
		}
		agents, err := measure(ctx, o, true)
		if err != nil {
			return fmt.Errorf("with agents: %w", err)
		}
		all.Bare, all.Agents = append(all.Bare, bare), append(all.Agents, agents)
	}
	figures.Print(out, all.Table())
	return figures.Save(o.json, setup, all)
}

func measure(ctx context.Context, o options, agents bool) (r figures.WritersRun, err error) {
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	servers := bench.WithTables(3, 0, 1)
	servers.Load = []string{tablesSQL}
	servers.Conf["shared_buffers"], servers.Conf["max_wal_size"] = "256MB", "8GB"
	servers.Conf["full_page_writes"] = "off"   // they would hide the WAL of the transactions
	servers.Conf["log_min_messages"] = "fatal" // PostgreSQL 18 logs each row that changes hands
	c, err := localcluster.Start(ctx, servers, bench.Agents(o.program))
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	w := writers{c.Mesh, o}
	if err := w.fill(ctx); err != nil {
		return r, err
	}
	if agents {
		if err := bench.StartAgents(ctx, c); err != nil {
			return r, err
		}
	}
	r.Loads, err = w.loads(ctx)
	if err == nil && !agents {
		err = w.Exec(ctx, w.Names()[0], idleTriggerSQL)
	}
	if err == nil {
		r.Bulk, err = w.timeBulk(ctx)
	}
	if err != nil || !agents {
		return r, err
	}
	if err := w.timeConflicts(ctx, &r); err != nil {
		return r, err
	}
	r.Memory, err = bench.AgentMemory(c)
	return r, err
}
