// Command ddl measures the event triggers that record schema changes: how soon a change is on all nodes, how long
// replication stands still for it, and what they cost an application that makes temporary tables.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/internal/lab/bench/bench"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

const (
	nodes = 3
	// limit bounds each wait.
	limit = 2 * time.Minute
)

type options struct {
	tables        []int
	runs, major   int
	program, json string
	docs          bool
}

// results is the content of the results file.
type results struct {
	Changes   []change    `json:"changes"`
	Temporary []temporary `json:"temporary"`
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	var r results
	for _, tables := range o.tables {
		if err := r.measure(ctx, o, tables); err != nil {
			return fmt.Errorf("with %d tables: %w", tables, err)
		}
	}
	fmt.Fprint(out, r.changeTable(), "\n", r.temporaryTable())
	if err := bench.WriteJSON(o.json, r); err != nil || !o.docs {
		return err
	}
	const doc = "docs/performance.md"
	return errors.Join(bench.Rewrite(doc, "bench-ddl", r.changeTable()), bench.Rewrite(doc, "bench-temporary", r.temporaryTable()))
}

func parse(args []string) (o options, err error) {
	tables := ""
	flags := flag.NewFlagSet("ddl", flag.ContinueOnError)
	flags.StringVar(&tables, "tables", "10,10000", "how many tables the database has, with commas; temporary tables are timed with the first")
	flags.IntVar(&o.runs, "runs", nodes, "how often each change is made, on the nodes in turn")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version, 17 or later; 0: the newest there is")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/ddl.json", "the file for the results")
	flags.BoolVar(&o.docs, "docs", false, "rewrite the tables in docs/performance.md")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	for n := range strings.SplitSeq(tables, ",") {
		size, err := strconv.Atoi(n)
		if err != nil || size < 1 || o.runs < 1 {
			return o, fmt.Errorf("-tables %s, -runs %d: give numbers of at least 1", tables, o.runs)
		}
		o.tables = append(o.tables, size)
	}
	return o, nil
}

// measure adds the figures of a cluster with so many tables.
func (r *results) measure(ctx context.Context, o options, tables int) (err error) {
	servers := bench.WithTables(nodes, o.major, tables)
	servers.Load = append(servers.Load, beatsSQL)
	c, err := localcluster.Start(ctx, servers, localcluster.Options{
		Program: o.program, Settings: "profile: hands_off\nddl_triggers: true\n", Enter: bench.AsService,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := errors.Join(bench.StartAgents(ctx, c), awaitRecording(ctx, c.Mesh)); err != nil {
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

// awaitRecording waits until the agents have switched the triggers on.
func awaitRecording(ctx context.Context, mesh *localpg.Mesh) error {
	return localcluster.AwaitWithin(ctx, limit, func(ctx context.Context) error {
		for _, s := range mesh.Nodes() {
			if active, err := localpg.Value[bool](ctx, s, "select healer_ddl.active()"); !active {
				return errors.Join(fmt.Errorf("%s records no schema changes", s.Name()), err)
			}
		}
		return nil
	})
}

func (r results) changeTable() string {
	var b strings.Builder
	b.WriteString("| tables | a new | commits after, ms | is on all nodes after, ms | replication stands still, ms |\n|---:|---|---:|---:|---:|\n")
	cell := func(ms []float64) string { return fmt.Sprintf("%.0f (%.0f)", bench.Median(ms), slices.Max(ms)) }
	for _, c := range r.Changes {
		fmt.Fprintf(&b, "| %d | %s | %s | %s | %s |\n", c.Tables, c.Kind, cell(c.Committed), cell(c.Arrived), cell(c.Still))
	}
	return b.String()
}

func (r results) temporaryTable() string {
	var b strings.Builder
	b.WriteString("| a temporary table | without triggers, ms | with them, ms | ratio |\n|---|---:|---:|---:|\n")
	for _, t := range r.Temporary {
		fmt.Fprintf(&b, "| %s | %.2f | %.2f | %.2f |\n", t.Form, t.Without, t.With, t.Ratio)
	}
	return b.String()
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
