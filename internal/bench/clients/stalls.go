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

// pgbenchTables are those of scale 20, with a key for the history.
const pgbenchTables = `create table pgbench_branches as select bid, 0 as bbalance, null::char(88) as filler from generate_series(1, 20) bid;
create table pgbench_tellers as select tid, (tid + 9) / 10 as bid, 0 as tbalance, null::char(84) as filler from generate_series(1, 200) tid;
create table pgbench_accounts as select aid, (aid + 99999) / 100000 as bid, 0 as abalance, ''::char(84) as filler from generate_series(1, 2000000) aid;
create table pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22), id bigserial primary key);
alter table pgbench_branches add primary key (bid); alter table pgbench_tellers add primary key (tid); alter table pgbench_accounts add primary key (aid)`

func measureStalls(ctx context.Context, o options, library string, out io.Writer) (all []figures.Stalls, _ error) {
	for _, system := range []string{figures.Physical, figures.HealerPrimary, figures.HealerQuorum} {
		runs, err := runStalls(ctx, figures.Stalls{System: system}, o, library)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", system, err)
		}
		fmt.Fprintf(out, "%+v\n", runs)
		all = append(all, runs...)
	}
	return all, nil
}

func runStalls(ctx context.Context, s figures.Stalls, o options, library string) (runs []figures.Stalls, err error) {
	servers := localpg.Options{
		Names: nodes(), Major: o.major, Durable: true, Schema: []string{eventTable, pgbenchTables, "vacuum analyze"}, Env: []string{"LD_PRELOAD=" + library},
		Conf: map[string]string{"wal_writer_delay": "200ms", "shared_buffers": "512MB", "max_wal_size": "8GB", "checkpoint_timeout": "1h", "autovacuum": "off", "wal_sender_timeout": "60s"},
	}
	start := startQuorum(primaryKeys)
	switch s.System {
	case figures.Physical:
		start = startPhysical
	case figures.HealerQuorum:
		start = startQuorum(bench.InitSettings + quorumKey)
	}
	primary, stop, err := start(ctx, o, servers)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	for range o.runs {
		if err := stallsOnce(ctx, &s, primary); err != nil {
			return nil, err
		}
		runs = append(runs, s)
	}
	return runs, nil
}

func stallsOnce(ctx context.Context, s *figures.Stalls, primary *localpg.Server) error {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	return errors.Join(
		pgbench(ctx, primary, 1, &s.One),
		pgbench(ctx, primary, figures.ManyClients, &s.Many),
		timeJob(ctx, &s.Update, primary, "update pgbench_accounts set abalance = abalance + 1 where aid <= 500000"),
		timeJob(ctx, &s.Index, primary, "create unique index concurrently built on pgbench_accounts (md5(aid::text))"),
		timeJob(ctx, new(figures.Job), primary, "drop index built"),
	)
}

func pgbench(ctx context.Context, primary *localpg.Server, clients int, rate *float64) (err error) {
	if err := awaitConfirmers(ctx, primary); err != nil {
		return err
	}
	*rate, err = bench.Pgbench(ctx, primary, "", "-T", "10", "-c", strconv.Itoa(clients))
	return errors.Join(err, awaitConfirmers(ctx, primary))
}

// timeJob has the other client commit 20 times a second.
func timeJob(ctx context.Context, j *figures.Job, primary *localpg.Server, sql string) error {
	conn, err := primary.Connect(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn.PgConn())
	working, done := context.WithCancel(ctx)
	var work errgroup.Group
	work.Go(func() error {
		defer done()
		began := time.Now()
		_, err := primary.Exec(ctx, sql)
		j.Seconds = time.Since(began).Seconds()
		return errors.Join(err, awaitConfirmers(ctx, primary))
	})
	for j.Stall = 0; err == nil && postgres.Pause(working, 50*time.Millisecond) == nil; {
		began := time.Now()
		_, err = conn.Exec(ctx, insertEvent, 1)
		j.Stall = max(j.Stall, time.Since(began).Seconds())
	}
	return errors.Join(err, work.Wait())
}
