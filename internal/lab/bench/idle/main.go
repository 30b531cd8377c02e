// Command idle measures what Healer costs a cluster in which nothing happens: the
// processor time of the agents and of the servers, the statements that the servers run,
// and the WAL that they write. The same servers are measured without agents first, and
// that is subtracted.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"healer/internal/lab/bench/bench"
)

type options struct {
	nodes         []int
	length, rest  time.Duration
	program, json string
	docs          bool
	major         int
	// tables is how many the database has, and changes how many schema changes are timed.
	tables, changes int
	// before is an earlier program, which is measured first on the same servers.
	before string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	var r results
	for _, n := range o.nodes {
		c, err := measure(ctx, o, n, out)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", n, err)
		}
		r.Cases = append(r.Cases, c)
	}
	table := r.table()
	fmt.Fprint(out, table)
	if err := bench.WriteJSON(o.json, r); err != nil || !o.docs {
		return err
	}
	return bench.Rewrite("docs/performance.md", "bench-idle", table)
}

func parse(args []string) (o options, err error) {
	nodes := ""
	flags := flag.NewFlagSet("idle", flag.ContinueOnError)
	flags.StringVar(&nodes, "nodes", "3,5", "sizes of the clusters, with commas")
	flags.DurationVar(&o.length, "for", time.Minute, "how long each cluster is measured, without agents and with them")
	flags.DurationVar(&o.rest, "settle", 20*time.Second, "how long agents run before they are measured")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version; 0: the newest there is")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.before, "before", "", "an earlier healer, which is measured first on the same servers")
	flags.IntVar(&o.tables, "tables", 1, "how many tables the database has")
	flags.IntVar(&o.changes, "changes", 0, "run with schema.heal: auto, and afterwards time so many additive schema changes")
	flags.StringVar(&o.json, "out", "bench/out/idle.json", "the file for the results")
	flags.BoolVar(&o.docs, "docs", false, "rewrite the table in docs/performance.md")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	for n := range strings.SplitSeq(nodes, ",") {
		size, err := strconv.Atoi(n)
		if err != nil || size < 2 {
			return o, fmt.Errorf("-nodes %s: give numbers of at least 2, with commas", nodes)
		}
		o.nodes = append(o.nodes, size)
	}
	return o, nil
}

// results is the content of the results file.
type results struct {
	Cases []result `json:"cases"`
}

// result is that of one cluster. All figures are for each node, without what the servers
// do by themselves.
type result struct {
	Nodes      int     `json:"nodes"`
	Agent      float64 `json:"agent_cpu_pct"`
	Server     float64 `json:"server_cpu_pct"`
	Statements float64 `json:"statements_per_s"`
	Sessions   float64 `json:"sessions"`
	LogLines   float64 `json:"log_lines_per_min"`
	WAL        float64 `json:"wal_bytes_per_min"`
}

func (r results) table() string {
	var b strings.Builder
	b.WriteString("| nodes | agent, % of a core | its servers, % of a core | statements a second | sessions | log lines a minute | WAL a minute |\n|---|---|---|---|---|---|---|\n")
	for _, c := range r.Cases {
		fmt.Fprintf(&b, "| %d | %.1f | %.1f | %.1f | %.0f | %.1f | %.1f kB |\n", c.Nodes, c.Agent, c.Server, c.Statements, c.Sessions, c.LogLines, c.WAL/1000)
	}
	return b.String()
}
