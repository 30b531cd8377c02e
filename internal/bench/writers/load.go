package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/concurrent/parallel"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	// The tables customer and visit are like account and entry, except for the second key.
	tablesSQL = `create table account (id int primary key, n int, note text) with (fillfactor = 80);
create table entry (id uuid primary key default gen_random_uuid(), parent int references account, n int);
create table customer (id int primary key, n int, note text unique) with (fillfactor = 80);
create table visit (id uuid primary key default gen_random_uuid(), parent int references customer, n int)`
	idleTriggerSQL = `create function nothing() returns trigger language plpgsql as 'begin return null; end';
create trigger nothing after update on customer for each row execute function nothing()`

	// ownRow, handedRow and hotRow choose the row for deposit. With handedRow, the two clients of a node take each row of the
	// next node once, in a scattered order, and fail by a division by zero if none is left.
	ownRow    = `\set id :node * :rows + random(0, :rows - 1)`
	handedRow = `\set id (:node + 1) % 3 * :rows + permute(:taken + :client_id, :rows)
\set taken case when :taken + 2 < :rows then :taken + 2 else 1 / 0 end`
	hotRow  = `\set id random(0, 99)`
	deposit = `
begin;
update %s set n = n + 1 where id = :id;
insert into %s (parent, n) values (:id, 1);
commit;`

	// All nodes run conflicting on the first sharedRows rows, for cutFor.
	conflicting = `\set id random(0, :shared - 1)
update account set note = md5(random()::text) where id = :id;`
	sharedRows = 1000
	cutFor     = 10 * time.Second
)

// writers are clients on all nodes of a mesh.
type writers struct {
	*localpg.Mesh
	options
}

// fill has each node insert its own rows, so that it is their origin everywhere.
func (w writers) fill(ctx context.Context) error {
	const insert = `with made as (
	insert into account select i, 0, md5(i::text) from generate_series($1::int, $2::int - 1) i returning *)
insert into customer table made`
	for i, node := range w.Names() {
		if err := w.Exec(ctx, node, insert, i*w.rows, (i+1)*w.rows); err != nil {
			return err
		}
	}
	if err := w.WaitCaughtUp(ctx); err != nil {
		return err
	}
	return parallel.Each(w.Names(), func(_ int, node string) error { return w.Exec(ctx, node, "vacuum analyze") })
}

// load runs a script with two clients on each node.
func (w writers) load(ctx context.Context, script, flags string) error {
	return parallel.Each(w.Nodes(), func(i int, s *localpg.Server) error {
		args := fmt.Sprintf("-c 2 -D node=%d -D rows=%d -D shared=%d -D taken=0 %s", i, w.rows, sharedRows, flags)
		_, err := bench.Pgbench(ctx, s, script, strings.Fields(args)...)
		if err != nil && strings.Contains(err.Error(), "division by zero") {
			return fmt.Errorf("-rows %d: %s has updated them all; give more", w.rows, s.Name())
		}
		return err
	})
}

// loads measures each choice of rows on each pair of tables.
func (w writers) loads(ctx context.Context) (all []figures.WritersLoad, _ error) {
	for _, rows := range []struct{ name, script string }{
		{"own rows", ownRow}, {"rows that change hands", handedRow}, {"100 hot rows", hotRow},
	} {
		for _, t := range []struct{ name, parent, child string }{
			{"", "account", "entry"}, {", with a second key", "customer", "visit"},
		} {
			load, err := w.deposit(ctx, rows.script+fmt.Sprintf(deposit, t.parent, t.child))
			if err != nil {
				return nil, err
			}
			load.Name = rows.name + t.name
			all = append(all, load)
		}
	}
	return all, nil
}

// deposit measures a script until all nodes have applied its transactions.
func (w writers) deposit(ctx context.Context, script string) (figures.WritersLoad, error) {
	const counts = `select array[(select count(*) from entry) + (select count(*) from visit),
	pg_current_wal_lsn() - '0/0']::float8[]`
	before, err := localpg.Value[[]float64](ctx, w.Nodes()[0], counts)
	began := time.Now()
	if err := errors.Join(err, w.load(ctx, script, fmt.Sprint("-T ", w.seconds)), w.WaitCaughtUp(ctx)); err != nil {
		return figures.WritersLoad{}, err
	}
	took := time.Since(began)
	after, err := localpg.Value[[]float64](ctx, w.Nodes()[0], counts)
	if err != nil {
		return figures.WritersLoad{}, err
	}
	made := after[0] - before[0]
	return figures.WritersLoad{Rate: made / took.Seconds(), WAL: (after[1] - before[1]) / made}, nil
}

// timeBulk times an UPDATE of rows that all nodes have written, in many transactions. It is rolled back.
func (w writers) timeBulk(ctx context.Context) (seconds float64, _ error) {
	began := time.Now()
	err := w.Exec(ctx, w.Names()[0], "begin; update customer set n = n + 1; rollback")
	return time.Since(began).Seconds(), err
}

// timeConflicts has all nodes write the same rows while two do not hear each other. The time begins when the links have
// caught up.
func (w writers) timeConflicts(ctx context.Context, r *figures.WritersRun) (err error) {
	if err := errors.Join(
		postgres.Pause(ctx, cutFor), // the agents compare the last deposits
		w.signalLink(ctx, syscall.SIGSTOP),
		w.load(ctx, conflicting, fmt.Sprint("-R 100 -T ", cutFor.Seconds())),
		w.signalLink(context.WithoutCancel(ctx), syscall.SIGCONT),
		w.WaitCaughtUp(ctx),
	); err != nil {
		return err
	}
	began := time.Now()
	r.Differing, err = w.differing(ctx)
	for left := r.Differing; left > 0 && err == nil; left, err = w.differing(ctx) {
		if err := postgres.Pause(ctx, 100*time.Millisecond); err != nil {
			return fmt.Errorf("%d rows still differ: %w", left, err)
		}
	}
	r.Equal = time.Since(began).Seconds()
	return err
}

// signalLink signals the walsenders between the first two nodes. A proxy to cut would have lowered the rates.
func (w writers) signalLink(ctx context.Context, signal syscall.Signal) error {
	const walsender = "select active_pid from pg_replication_slots where slot_name = $1"
	return parallel.Each(w.Nodes()[:2], func(i int, s *localpg.Server) error {
		pid, err := localpg.Value[int](ctx, s, walsender, w.Slot(s.Name(), w.Names()[1-i]))
		if err != nil {
			return err
		}
		return s.Signal(pid, signal)
	})
}

// differing counts the shared rows that are not the same on all nodes.
func (w writers) differing(ctx context.Context) (int, error) {
	left, copies := sharedRows, map[string]int{}
	for _, s := range w.Nodes() {
		rows, err := localpg.Column[string](ctx, s, "select a::text from account a where id < $1", sharedRows)
		if err != nil {
			return 0, err
		}
		for _, row := range rows {
			copies[row]++
			if copies[row] == len(w.Nodes()) {
				left--
			}
		}
	}
	return left, nil
}
