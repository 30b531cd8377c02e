// Command failover measures how long it takes, from the promotion of a standby without its node's last
// transactions, until every row is equal on all nodes and they read from each other again.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"healer/api"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
	"healer/topology"
)

type options struct {
	rows          []int
	tail, runs    int
	major         int
	program, json string
}

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	setup, err := bench.Describe(ctx, args, o.program, o.major)
	if err != nil {
		return err
	}
	results := figures.Promotions{Tail: o.tail}
	for _, rows := range o.rows {
		r, err := measure(ctx, o, rows)
		if err != nil {
			return fmt.Errorf("with %d rows: %w", rows, err)
		}
		fmt.Fprintf(out, "%d rows: %.2f s\n", rows, r.Seconds)
		results.Cases = append(results.Cases, r)
	}
	fmt.Fprint(out, results.Table())
	return figures.Save(o.json, setup, results)
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("failover", flag.ContinueOnError)
	rows := flags.String("rows", "200000,20000000", "sizes of the table, with commas")
	flags.IntVar(&o.tail, "tail", 10_000, "how many rows the standby lacks, and how many it writes itself")
	flags.IntVar(&o.runs, "runs", 3, "how often the standby is promoted; the median counts")
	flags.IntVar(&o.major, "pg", 0, "PostgreSQL's major version, 17 or later; 0: the newest there is")
	flags.StringVar(&o.program, "program", "bin/healer", "the healer that is measured")
	flags.StringVar(&o.json, "out", "bench/out/failover.json", "the file for the results")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.runs < 1 || o.tail < 1 {
		return o, fmt.Errorf("-runs %d, -tail %d: give at least 1", o.runs, o.tail)
	}
	o.rows, err = bench.Numbers("rows", *rows, 1)
	return o, err
}

// cluster is a mesh with agents that may take a node back by themselves.
type cluster struct {
	*localcluster.Cluster

	// next is the id of the next row.
	next, tail int
}

func measure(ctx context.Context, o options, rows int) (r figures.Promotion, err error) {
	r.Rows = rows
	started, err := localcluster.Start(ctx, localpg.Options{
		Major: o.major, Conf: map[string]string{"shared_buffers": "256MB", "max_wal_size": "8GB"},
		Load: []string{
			fmt.Sprintf("create table item as select i::bigint as id, 'item ' || i as name, i %% 1000 as amount from (select generate_series(1, %d)) s(i)", rows),
			"alter table item add primary key (id)", "vacuum analyze item",
		},
	}, localcluster.Options{Program: o.program, Settings: "recovery: {readmit: auto}", Enter: bench.AsService})
	if err != nil {
		return r, err
	}
	c := &cluster{Cluster: started, next: rows + 1, tail: o.tail}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := bench.StartAgents(ctx, c.Cluster); err != nil {
		return r, err
	}
	for range o.runs {
		took, err := c.promote(ctx)
		if err != nil {
			return r, err
		}
		r.Seconds = append(r.Seconds, took.Seconds())
	}
	slices.Sort(r.Seconds)
	return r, nil
}

// standby gives the first node a standby that has its slots, the history slot among them.
func (c *cluster) standby(ctx context.Context) (*localpg.Standby, error) {
	primary := c.Mesh.Nodes()[0]
	standby, err := c.Mesh.StartStandby(ctx, primary.Name(), localpg.StandbyOptions{Slots: true})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	// A standby cannot take over a slot that is older than itself, so the agent is made to begin a new one.
	// That is a copy of another slot, so these must be there first.
	slot := topology.HistorySlotName(c.Mesh.Database(), primary.Name())
	err = standby.WaitCaughtUp(ctx, "^sub_|_recovery_")
	if err == nil {
		for err = renew(ctx, primary, standby, slot); err != nil && ctx.Err() == nil; {
			err = renew(ctx, primary, standby, slot) // the slot that was copied may have been too old itself
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("wait for %s on the standby: %w", slot, err), standby.Close())
	}
	return standby, nil
}

// renew has the agent make a slot again, and waits a while for the standby to take it over.
func renew(ctx context.Context, primary *localpg.Server, standby *localpg.Standby, slot string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_, err := primary.Exec(ctx, "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1", slot)
	for made := false; err == nil && !made; {
		made, err = localpg.Value[bool](ctx, primary, "select exists (select from pg_replication_slots where slot_name = $1 and failover)", slot)
		err = errors.Join(err, postgres.Pause(ctx, 50*time.Millisecond))
	}
	if err != nil {
		return errors.Join(err, postgres.Pause(ctx, time.Second))
	}
	return standby.WaitCaughtUp(ctx, slot)
}

// promote loses the first node, promotes a standby that lacks its last rows, and returns how long it
// takes until the cluster is healthy.
func (c *cluster) promote(ctx context.Context) (_ time.Duration, err error) {
	lost := c.Mesh.Nodes()[0]
	healthy := localcluster.In(api.Healthy)
	standby, err := c.standby(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, standby.Close()) }()
	unix.Sync() // else the kernel writes the copy to disk while the time is taken
	if err := bench.Await(ctx, c.Cluster, healthy); err != nil {
		return 0, err
	}
	standby.Link.Refuse()
	if err := errors.Join(c.insert(ctx, lost, "tail"), c.Mesh.WaitCaughtUp(ctx), lost.Kill(ctx)); err != nil {
		return 0, err
	}
	if err := errors.Join(bench.Await(ctx, c.Cluster, localcluster.In(api.Degraded)), standby.TakeOver(ctx)); err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := errors.Join(lost.Promote(ctx), c.insert(ctx, lost, "fork"), bench.Await(ctx, c.Cluster, healthy), c.Mesh.WaitCaughtUp(ctx)); err != nil {
		return 0, err
	}
	took := time.Since(begin)
	for _, s := range c.Mesh.Nodes() {
		n, err := localpg.Value[int](ctx, s, "select count(*)::int from item")
		if err != nil {
			return 0, err
		}
		if n != c.next-1 {
			return 0, fmt.Errorf("%s has %d of %d rows", s.Name(), n, c.next-1)
		}
	}
	return took, nil
}

// insert writes new rows on a server.
func (c *cluster) insert(ctx context.Context, s *localpg.Server, name string) error {
	_, err := s.Exec(ctx, "insert into item select i, $1, 0 from generate_series($2::int, $3::int) i", name, c.next, c.next+c.tail-1)
	c.next += c.tail
	return err
}
