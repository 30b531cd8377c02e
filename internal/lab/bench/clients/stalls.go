package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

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

// stalls is one run on disks that flush in 1 ms. The rates are pgbench's transactions a second.
type stalls struct {
	System string  `json:"system"`
	One    float64 `json:"one_client"`
	Many   float64 `json:"many_clients"`
	Update job     `json:"update"`
	Index  job     `json:"index"`
}

// job has the time of a statement, and that of the longest commit of another client until all servers have applied it.
type job struct {
	Seconds float64 `json:"seconds"`
	Stall   float64 `json:"stall_seconds"`
}

func measureStalls(ctx context.Context, o options, out io.Writer) (all []stalls, err error) {
	dir, remove, err := localpg.TempDir(ctx, "healer-flush", func(string) {})
	if err != nil {
		return nil, err
	}
	defer remove()
	library, err := buildSlowFlush(ctx, dir)
	if err != nil {
		return nil, err
	}
	for _, system := range []string{physical, healerPrimary} {
		runs, err := stalls{System: system}.measure(ctx, o, library)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", system, err)
		}
		fmt.Fprintf(out, "%+v\n", runs)
		all = append(all, runs...)
	}
	return all, nil
}

func (s stalls) measure(ctx context.Context, o options, library string) (runs []stalls, err error) {
	servers := localpg.Options{
		Names: nodes(), Major: o.major, Durable: true, Schema: []string{eventTable, pgbenchTables, "vacuum analyze"}, Env: []string{"LD_PRELOAD=" + library},
		Conf: map[string]string{"wal_writer_delay": "200ms", "shared_buffers": "512MB", "max_wal_size": "8GB", "checkpoint_timeout": "1h", "autovacuum": "off", "wal_sender_timeout": "60s"},
	}
	start := startQuorum(primaryKeys)
	if s.System == physical {
		start = startPhysical
	}
	primary, stop, err := start(ctx, o, servers)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	for range o.runs {
		if err := s.once(ctx, primary); err != nil {
			return nil, err
		}
		runs = append(runs, s)
	}
	return runs, nil
}

func (s *stalls) once(ctx context.Context, primary *localpg.Server) error {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	return errors.Join(
		pgbench(ctx, primary, 1, &s.One),
		pgbench(ctx, primary, manyClients, &s.Many),
		s.Update.run(ctx, primary, "update pgbench_accounts set abalance = abalance + 1 where aid <= 500000"),
		s.Index.run(ctx, primary, "create unique index concurrently built on pgbench_accounts (md5(aid::text))"),
		new(job).run(ctx, primary, "drop index built"),
	)
}

func pgbench(ctx context.Context, primary *localpg.Server, clients int, rate *float64) error {
	bin, err := localpg.Value[string](ctx, primary, "select setting from pg_config where name = 'BINDIR'")
	if err := errors.Join(err, awaitConfirmers(ctx, primary)); err != nil {
		return err
	}
	said, err := exec.CommandContext(ctx, filepath.Join(bin, "pgbench"), "-n", "-M", "prepared", "-T", "10", "-c", strconv.Itoa(clients), primary.DSN()).CombinedOutput()
	tps := regexp.MustCompile(`(?m)^tps = ([\d.]+)`).FindSubmatch(said)
	if err != nil || tps == nil {
		return errors.Join(err, fmt.Errorf("pgbench: %s", said))
	}
	*rate, err = strconv.ParseFloat(string(tps[1]), 64)
	return errors.Join(err, awaitConfirmers(ctx, primary))
}

// run has the other client commit 20 times a second.
func (j *job) run(ctx context.Context, primary *localpg.Server, sql string) error {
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

// stallsTable has the medians.
func stallsTable(all []stalls) string {
	var b strings.Builder
	b.WriteString("| | physical standbys | Healer | ratio |\n|---|---:|---:|---:|\n")
	row := func(title string, decimals int, of func(stalls) float64) {
		with := func(system string) float64 {
			return median(slices.DeleteFunc(slices.Clone(all), func(s stalls) bool { return s.System != system }), of)
		}
		fmt.Fprintf(&b, "| %s | %.*f | %.*f | %.2f |\n", title, decimals, with(physical), decimals, with(healerPrimary), with(healerPrimary)/with(physical))
	}
	row("pgbench with one client, transactions a second", 0, func(s stalls) float64 { return s.One })
	row("pgbench with 16 clients", 0, func(s stalls) float64 { return s.Many })
	row("a unique index that is built concurrently, s", 2, func(s stalls) float64 { return s.Index.Seconds })
	row("longest commit beside that index, s", 2, func(s stalls) float64 { return s.Index.Stall })
	row("an UPDATE of 500,000 rows, s", 2, func(s stalls) float64 { return s.Update.Seconds })
	row("longest commit beside that UPDATE, s", 2, func(s stalls) float64 { return s.Update.Stall })
	return b.String()
}
