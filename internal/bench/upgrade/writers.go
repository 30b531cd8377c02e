package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
)

const writersSettings = "profile: hands_off\nddl_triggers: true"

// A parcel is inserted on the node at place id % 3, and then updated on each of the next two. No two clients change
// it at once, so it loses a hop only if a node applies its changes out of order, or a backfill overwrites one.
const (
	parcelSchema = appRoles + `create table parcel (id int primary key, hops int not null); reset role`
	sendSQL      = `insert into parcel values ($1, 0) returning id, hops`
	moveSQL      = `update parcel set hops = hops + 1
		where id = (select min(id) from parcel where hops < 2 and (id + hops + 1) % 3 = $1) returning id, hops`
	// takeSQL changes a parcel that another node wrote last, and that no other client is going to wait for.
	takeSQL = `update parcel set hops = 3 where id = (select max(id) from parcel
		where hops = 2 and (pg_xact_commit_timestamp_origin(xmin)).roident <> 0) returning id, hops`
	lostSQL = `select count(*) from unnest($1::int[], $2::int[]) acknowledged(id, hops)
		left join parcel using (id) where parcel.hops >= acknowledged.hops is not true`

	addSQL      = `alter table parcel add draft_%d int`
	backfillSQL = `update parcel set draft_%d = hops`
	// renameSQL locks the table on all nodes.
	renameSQL = `alter table parcel rename draft_%[1]d to note_%[1]d`
	// filledSQL leaves out the parcels that were under way, because a client's update may leave their column NULL.
	filledSQL = `select count(*) from parcel where note_%d >= 2`
)

// change gives one node the new SQL, or another agent.
type change struct {
	place int
	// agent is empty for the SQL.
	agent build
}

// changes follows the manual, and then takes one agent back.
func changes() []change {
	return []change{{place: 0}, {place: 1}, {place: 2}, {0, newer}, {1, newer}, {2, newer}, {0, older}}
}

// writersCluster has event triggers, and a client on each node that never stops writing.
type writersCluster struct {
	*cluster

	// written has the parcels and hops that each node has acknowledged.
	written [3]ledger
	// filled has, for each migration, what filledSQL selected on its origin.
	filled []int
	// fail ends the upgrade with what a client has noticed.
	fail context.CancelCauseFunc
}

// upgradeWriters goes through the changes.
func (c *cluster) upgradeWriters(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	w := &writersCluster{cluster: c, fail: fail}
	if err := w.start(ctx); err != nil {
		return fmt.Errorf("starting the old agents: %w", errors.Join(err, context.Cause(ctx)))
	}
	done := make(chan struct{})
	var writing sync.WaitGroup
	for place, node := range w.Mesh.Names() {
		writing.Go(func() {
			if err := w.write(ctx, place, done); err != nil {
				fail(fmt.Errorf("the client of %s: %w", node, err))
			}
		})
	}
	err := w.changeAll(ctx)
	close(done)
	writing.Wait()
	if err := errors.Join(err, context.Cause(ctx)); err != nil {
		return err
	}
	return w.kept(ctx)
}

// start also adds the columns of all migrations, so that the old SQL watches what the new one has to backfill.
func (w *writersCluster) start(ctx context.Context) error {
	if err := w.startOld(ctx); err != nil {
		return err
	}
	if err := w.await(ctx, w.settled); err != nil {
		return err
	}
	conn, err := w.connect(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	for i := range len(changes()) * len(w.written) {
		if _, err := conn.Exec(ctx, fmt.Sprintf(addSQL, i)); err != nil {
			return err
		}
	}
	for _, node := range []string{"n2", "n3"} {
		if err := w.Mesh.WaitCaughtUp(ctx, "n1", node); err != nil {
			return err
		}
	}
	w.Mesh.Link("n1", "n3").Delay(3 * writeEvery) // so n2's update of a parcel gets there before n1's insert
	return nil
}

// connect opens a session of the application. A warning counts as an error, because a migration that runs without
// its lock gets no more than that.
func (w *writersCluster) connect(ctx context.Context, place int) (*pgx.Conn, error) {
	s := w.Mesh.Nodes()[place]
	config, err := pgx.ParseConfig(s.DSN() + " user=app lock_timeout=15s client_min_messages=warning")
	if err != nil {
		return nil, err
	}
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		w.fail(fmt.Errorf("a client of %s is warned: %s. %s", s.Name(), n.Message, n.Detail))
	}
	return pgx.ConnectConfig(ctx, config)
}

// write passes parcels on, and sends a new one if none waits. Its one session outlives the SQL that it began with.
func (w *writersCluster) write(ctx context.Context, place int, done <-chan struct{}) error {
	conn, err := w.connect(ctx, place)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	for next := place; ; next += len(w.written) {
		var id, hops int
		err := conn.QueryRow(ctx, moveSQL, place).Scan(&id, &hops)
		if errors.Is(err, pgx.ErrNoRows) {
			err = conn.QueryRow(ctx, sendSQL, next).Scan(&id, &hops)
		}
		if err != nil {
			return err
		}
		w.written[place].note(id, hops)
		select {
		case <-done:
			return nil
		case <-tick.C:
		}
	}
}

func (w *writersCluster) changeAll(ctx context.Context) error {
	for i, c := range changes() {
		began := time.Now()
		if err := w.change(ctx, c); err != nil {
			return fmt.Errorf("change %d, %s: %w", i+1, w.builds(), err)
		}
		fmt.Fprintf(w.out, "%s: all writes and %d migrations kept, %s\n",
			w.builds(), len(w.filled), time.Since(began).Round(10*time.Millisecond))
	}
	return nil
}

func (w *writersCluster) change(ctx context.Context, c change) (err error) {
	if c.agent == "" {
		err = w.install(ctx, c.place)
	} else {
		err = w.set(w.Mesh.Names()[c.place], c.agent)
	}
	if err != nil {
		return err
	}
	if err := w.await(ctx, w.settled); err != nil {
		return err
	}
	// Each node migrates, so that records and locks pass between old and new in both directions.
	for place, node := range w.Mesh.Names() {
		if err := w.migrate(ctx, place); err != nil {
			return fmt.Errorf("migrating on %s: %w", node, err)
		}
		if err := w.progress(ctx); err != nil {
			return err
		}
		if err := w.kept(ctx); err != nil {
			return err
		}
	}
	return nil
}

// install gives a node the new SQL, in the middle of a transaction that changes other nodes' rows.
func (w *writersCluster) install(ctx context.Context, place int) error {
	conn, err := w.connect(ctx, place)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	var ids, hops [2]int
	take := func(i int) error {
		return w.await(ctx, func(ctx context.Context) error {
			err := conn.QueryRow(ctx, takeSQL).Scan(&ids[i], &hops[i])
			if err != nil && !errors.Is(err, pgx.ErrNoRows) {
				w.fail(err)
			}
			return err
		})
	}
	err = pgx.BeginFunc(ctx, conn, func(pgx.Tx) error {
		if err := take(0); err != nil {
			return err
		}
		if err := w.grant(ctx, newer, w.Mesh.Names()[place:place+1]); err != nil {
			return err
		}
		if err := w.progress(ctx); err != nil {
			return err
		}
		return take(1)
	})
	if err != nil {
		return fmt.Errorf("with an open transaction: %w", err)
	}
	for i, id := range ids {
		w.written[place].note(id, hops[i])
	}
	return nil
}

// migrate fills the next column, and renames it. Neither is tried again.
func (w *writersCluster) migrate(ctx context.Context, place int) error {
	conn, err := w.connect(ctx, place)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	column := len(w.filled)
	backfill := backfillSQL
	if slices.ContainsFunc(w.Mesh.Names(), func(node string) bool { return w.triggers[node].build == older }) {
		// With these roles, the SQL of 0.7 applies a backfill's whole rows over concurrent updates.
		backfill = "select healer_ddl.lock_table('parcel'); " + backfill
	}
	for _, sql := range []string{backfill, renameSQL} {
		if _, err := conn.Exec(ctx, fmt.Sprintf(sql, column)); err != nil {
			return err
		}
	}
	w.filled = append(w.filled, 0)
	return conn.QueryRow(ctx, fmt.Sprintf(filledSQL, column)).Scan(&w.filled[column])
}

// progress waits for some more writes on each node.
func (w *writersCluster) progress(ctx context.Context) error {
	for place := range w.written {
		if err := w.await(ctx, w.written[place].progress()); err != nil {
			return err
		}
	}
	return nil
}

// kept waits until every node has all that was acknowledged by now, and the cluster has settled.
func (w *writersCluster) kept(ctx context.Context) error {
	var ids, hops []int
	for place := range w.written {
		i, h := w.written[place].acknowledged()
		ids, hops = append(ids, i...), append(hops, h...)
	}
	return w.await(ctx, func(ctx context.Context) error {
		for _, s := range w.Mesh.Nodes() {
			if err := selects(ctx, s, 0, lostSQL, ids, hops); err != nil {
				return fmt.Errorf("lost writes: %w", err)
			}
			for column, want := range w.filled {
				if err := selects(ctx, s, want, fmt.Sprintf(filledSQL, column)); err != nil {
					return fmt.Errorf("rows filled by migration %d: %w", column, err)
				}
			}
		}
		return w.settled(ctx)
	})
}

// settled returns nil if the cluster is healthy, and each node records migrations and keeps the parcels in order.
func (w *writersCluster) settled(ctx context.Context) error {
	for _, s := range w.Mesh.Nodes() {
		if err := w.records(ctx, s); err != nil {
			return err
		}
		if err := selects(ctx, s, 0, `select count(*) from healer_ddl.misordered(true)`); err != nil {
			return fmt.Errorf("tables without the triggers for order: %w", err)
		}
	}
	return w.Healthy(ctx)
}

// selects returns nil if the query selects the wanted number.
func selects(ctx context.Context, s *localpg.Server, want int, sql string, args ...any) error {
	got, err := localpg.Value[int](ctx, s, sql, args...)
	if err == nil && got != want {
		return fmt.Errorf("%s has %d, not %d", s.Name(), got, want)
	}
	return err
}
