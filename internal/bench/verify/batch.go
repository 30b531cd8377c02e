package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/api"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	// askEvery is how often the agents are asked for their status. They read all nodes for it, which counts as their time.
	askEvery = 2 * time.Second
	// jobLimit bounds the wait for the agents after a job.
	jobLimit = 30 * time.Minute
	// insertsPerSecond is how many transactions a second write the new rows of a stream.
	insertsPerSecond = 100
)

// job is what one node writes. work returns when it has been committed.
type job struct {
	name string
	// rows are in the table before.
	rows int
	work func(context.Context, *localpg.Server) error
}

// oneUpdate writes all rows in one statement.
func oneUpdate(rows int) job {
	return job{fmt.Sprintf("one UPDATE of %d rows", rows), rows, func(ctx context.Context, s *localpg.Server) error {
		_, err := s.Exec(ctx, `update item set amount = amount + 1`)
		return err
	}}
}

// newRows inserts so many rows a second.
func newRows(rate int, span time.Duration) job {
	each := rate / insertsPerSecond
	return job{fmt.Sprintf("%d new rows a second for %s", each*insertsPerSecond, span), 1, func(ctx context.Context, s *localpg.Server) error {
		conn, err := s.Connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
		began := time.Now()
		for i := 0; err == nil && i < int(span.Seconds())*insertsPerSecond; i++ {
			err = postgres.Pause(ctx, time.Until(began.Add(time.Duration(i)*time.Second/insertsPerSecond)))
			if err == nil {
				_, err = conn.Exec(ctx, `insert into item select i, 'item ' || i, 0, now(), md5(i::text) from generate_series($1::bigint, $2) i`, i*each+2, i*each+each+1)
			}
		}
		return err
	}}
}

// measure runs a job on a mesh without agents, and on a like one with them.
func (j job) measure(ctx context.Context, o options) (figures.Batch, error) {
	r := figures.Batch{Name: j.name, Reasons: []string{}}
	err := j.onMesh(ctx, o, func(mesh *localpg.Mesh) (err error) {
		r.Without, err = j.run(ctx, mesh, nil, func(context.Context) error { return nil })
		return err
	})
	if err != nil {
		return r, err
	}
	err = j.onMesh(ctx, o, func(mesh *localpg.Mesh) error {
		return handsOff(ctx, o, mesh, func(c *localcluster.Cluster) error { return j.runBeside(ctx, c, mesh, &r) })
	})
	return r, err
}

func (j job) onMesh(ctx context.Context, o options, do func(*localpg.Mesh) error) error {
	mesh, err := startMesh(ctx, o, j.rows)
	if err != nil {
		return err
	}
	return errors.Join(do(mesh), mesh.Close())
}

// run returns the processor time of the job, of the wait after it, and of the VACUUM that it calls for.
func (j job) run(ctx context.Context, mesh *localpg.Mesh, agents []*localcluster.Agent, after func(context.Context) error) (float64, error) {
	before, err := read(ctx, mesh, agents)
	if err != nil {
		return 0, err
	}
	vacuum := func(ctx context.Context) (err error) {
		for _, n := range mesh.Names() {
			err = errors.Join(err, mesh.Exec(ctx, n, `vacuum item`))
		}
		return err
	}
	applied := func(ctx context.Context) error { return awaitApplied(ctx, mesh) }
	work := func(ctx context.Context) error { return j.work(ctx, mesh.Node("n1")) }
	followed := func(ctx context.Context) error { return awaitSlots(ctx, mesh) }
	for _, step := range []func(context.Context) error{work, applied, after, vacuum, followed} {
		if err := step(ctx); err != nil {
			return 0, err
		}
	}
	now, err := read(ctx, mesh, agents)
	return now.total() - before.total(), err
}

// runBeside runs the job while it watches the agents.
func (j job) runBeside(ctx context.Context, c *localcluster.Cluster, mesh *localpg.Mesh, r *figures.Batch) (err error) {
	watch, stop := context.WithCancel(ctx)
	var watching errgroup.Group
	watching.Go(func() error {
		for postgres.Pause(watch, askEvery) == nil {
			if err := c.Reports(watch, localcluster.In(api.Healthy)); err != nil && watch.Err() == nil && !slices.Contains(r.Reasons, err.Error()) {
				r.Reasons = append(r.Reasons, err.Error())
			}
		}
		return nil
	})
	r.With, err = j.run(ctx, mesh, c.Agents(), func(ctx context.Context) error {
		applied := time.Now()
		defer func() { r.Proven = seconds(time.Since(applied)) }()
		return slowly(ctx, func() error { return c.Reports(ctx, comparedUpTo(applied)) })
	})
	stop()
	for _, a := range c.Agents() {
		peak, unread := bench.PeakMemory(a.PID())
		r.Memory, err = max(r.Memory, peak), errors.Join(err, unread)
	}
	return errors.Join(err, watching.Wait())
}

// comparedUpTo is the condition that all rows were found equal which were written until then.
func comparedUpTo(at time.Time) localcluster.Condition {
	return func(s api.Status) error {
		if v := s.Verification; v.Until.Before(at) || len(v.Owed)+v.Differing > 0 {
			return fmt.Errorf("rows are compared up to %s, %d differ, and these tables wait: %v", v.Until, v.Differing, v.Owed)
		}
		return nil
	}
}

// awaitApplied waits until the others have what n1 has written.
func awaitApplied(ctx context.Context, mesh *localpg.Mesh) error {
	end, err := localpg.Value[string](ctx, mesh.Node("n1"), `select pg_current_wal_flush_lsn()::text`)
	if err != nil {
		return err
	}
	slots := []string{mesh.Slot("n1", "n2"), mesh.Slot("n1", "n3")}
	return slowly(ctx, func() error {
		return none(ctx, mesh.Node("n1"), `select slot_name::text from pg_replication_slots where slot_name = any($1) and confirmed_flush_lsn < $2::pg_lsn`, slots, end)
	})
}

// awaitSlots waits until the slots have let go of the job's WAL, but for what the history keeps: to move them is part of the cost.
func awaitSlots(ctx context.Context, mesh *localpg.Mesh) error {
	return slowly(ctx, func() (err error) {
		for _, s := range mesh.Nodes() {
			err = errors.Join(err, none(ctx, s, `select slot_name::text from pg_replication_slots
				where not temporary and pg_current_wal_lsn() - confirmed_flush_lsn > pg_size_bytes(case when slot_name ~ 'history' then '256MB' else '16MB' end)`))
		}
		return err
	})
}

// none returns an error if the query finds slots.
func none(ctx context.Context, s *localpg.Server, sql string, args ...any) error {
	behind, err := localpg.Column[string](ctx, s, sql, args...)
	if err == nil && len(behind) > 0 {
		return fmt.Errorf("these slots of %s are behind: %v", s.Name(), behind)
	}
	return err
}

// slowly waits for a condition, and checks it so seldom that this hardly adds to the processor time.
func slowly(ctx context.Context, cond func() error) error {
	ctx, cancel := context.WithTimeout(ctx, jobLimit)
	defer cancel()
	for {
		err := cond()
		if err == nil || postgres.Pause(ctx, askEvery) != nil {
			return err
		}
	}
}
