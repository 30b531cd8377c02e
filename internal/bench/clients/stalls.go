package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

// stallsCase measures pgbench, and how long small commits wait beside long work.
const stallsCase = "stalls"

func measureStalls(ctx context.Context, o options, out io.Writer) (all []figures.Stalls, _ error) {
	dir, remove, err := localpg.TempDir(ctx, "healer-flush", func(string) {})
	if err != nil {
		return nil, err
	}
	defer remove()
	library, err := buildSlowFlush(ctx, dir)
	if err != nil {
		return nil, err
	}
	for _, system := range figures.Confirmers() {
		w, err := startWriter(ctx, system, o, library)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", system, err)
		}
		s, err := w.measure(ctx, o)
		if err := errors.Join(err, w.stop()); err != nil {
			return nil, fmt.Errorf("%s: %w", system, err)
		}
		s.System = system
		fmt.Fprintf(out, "%+v\n", s)
		all = append(all, s)
	}
	return all, nil
}

// measure has the UPDATE last, because agents go on comparing its rows when it has been applied.
func (w *writer) measure(ctx context.Context, o options) (s figures.Stalls, err error) {
	if err := w.settle(ctx); err != nil {
		return s, err
	}
	s.One, err = w.pgbench(ctx, 1, o.seconds)
	if err != nil {
		return s, err
	}
	for range o.runs {
		run, err := w.pgbench(ctx, figures.ManyClients, o.seconds)
		if err != nil {
			return s, err
		}
		s.Many = append(s.Many, run)
	}
	s.Index, err = w.timeJob(ctx, "create unique index concurrently built on pgbench_accounts (md5(aid::text))")
	if err != nil {
		return s, err
	}
	if _, err := w.timeJob(ctx, "drop index built"); err != nil {
		return s, err
	}
	quarter := strconv.Itoa(o.scale * 25_000)
	s.Update, err = w.timeJob(ctx, "update pgbench_accounts set abalance = abalance + 1 where aid <= "+quarter)
	return s, err
}

// pgbench counts the processor time until the other servers have applied the run, so no decoding for them is left out.
func (w *writer) pgbench(ctx context.Context, clients, seconds int) (run figures.Pgbench, _ error) {
	ctx, cancel := context.WithTimeout(ctx, trialLimit+time.Duration(seconds)*time.Second)
	defer cancel()
	before, err := w.used(ctx)
	if err != nil {
		return run, err
	}
	run.Rate, err = bench.Pgbench(ctx, w.Server, "", "-T", strconv.Itoa(seconds), "-c", strconv.Itoa(clients))
	if err := errors.Join(err, w.settle(ctx)); err != nil {
		return run, err
	}
	after, err := w.used(ctx)
	run.WriterMS = 1000 * (after.seconds - before.seconds) / (after.transactions - before.transactions)
	return run, err
}

// timeJob has the other client commit 20 times a second.
func (w *writer) timeJob(ctx context.Context, sql string) (j figures.Job, _ error) {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	conn, err := w.Connect(ctx)
	if err != nil {
		return j, err
	}
	defer postgres.Hangup(conn.PgConn())
	working, done := context.WithCancel(ctx)
	var work errgroup.Group
	work.Go(func() error {
		defer done()
		began := time.Now()
		_, err := w.Exec(ctx, sql)
		j.Seconds = time.Since(began).Seconds()
		return errors.Join(err, w.settle(ctx))
	})
	for err == nil && postgres.Pause(working, 50*time.Millisecond) == nil {
		began := time.Now()
		_, err = conn.Exec(ctx, "insert into event (payload) values (repeat('x', 100))")
		j.Stall = max(j.Stall, time.Since(began).Seconds())
	}
	err = errors.Join(err, work.Wait())
	return j, err
}
