package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	commitFor = 3 * time.Second

	eventTable  = "create table event (id bigserial primary key, payload text not null)"
	insertEvent = "insert into event (payload) select repeat('x', 100) from generate_series(1, $1::int)"
)

//go:embed preload/flush.c
var slowFlush string

// measureCommits adds the cases in which nothing happens to the primary. Both need a slow disk.
func measureCommits(ctx context.Context, o options, all *figures.Clients, out io.Writer) error {
	dir, remove, err := localpg.TempDir(ctx, "healer-flush", func(string) {})
	if err != nil {
		return err
	}
	defer remove()
	library, err := buildSlowFlush(ctx, dir)
	if err == nil && o.speed {
		all.Speeds, err = measureSpeeds(ctx, o, library, out)
	}
	if err == nil && o.stalls {
		all.Stalls, err = measureStalls(ctx, o, library, out)
	}
	return err
}

// measureSpeeds gives each kind of cluster the machine to itself, on each disk.
func measureSpeeds(ctx context.Context, o options, library string, out io.Writer) (all []figures.Speed, _ error) {
	env := map[string][]string{figures.SlowDisk: {"LD_PRELOAD=" + library}}
	for _, disk := range figures.Disks() {
		for _, system := range figures.Confirmers() {
			runs, err := runSpeed(ctx, figures.Speed{System: system, Disk: disk}, o, env[disk])
			if err != nil {
				return nil, fmt.Errorf("%s, disk: %s: %w", system, disk, err)
			}
			for _, s := range runs {
				fmt.Fprintf(out, "%s, disk: %s: a commit takes %.2f ms, with %d clients %.2f ms, a large one %.0f ms\n", system, disk, s.One, figures.ManyClients, s.Many, s.Large)
			}
			all = append(all, runs...)
		}
	}
	return all, nil
}

func buildSlowFlush(ctx context.Context, dir string) (string, error) {
	library := filepath.Join(dir, "flush.so")
	cc := exec.CommandContext(ctx, "cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-")
	cc.Stdin = strings.NewReader(slowFlush)
	if said, err := cc.CombinedOutput(); err != nil {
		return "", fmt.Errorf("cc: %w: %s", err, said)
	}
	return library, errors.Join(os.Chmod(dir, 0o755), os.Chmod(library, 0o755)) //nolint:gosec // the servers run as another user
}

// runSpeed starts the cluster, and makes its runs.
func runSpeed(ctx context.Context, s figures.Speed, o options, env []string) (runs []figures.Speed, err error) {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	// These are PostgreSQL's defaults, in place of the lab's.
	conf := map[string]string{"wal_writer_delay": "200ms", "shared_buffers": "128MB", "max_wal_size": "1GB"}
	servers := localpg.Options{Names: nodes(), Major: o.major, Durable: true, Schema: []string{eventTable}, Conf: conf, Env: env}
	start := startQuorum(quorumKey)
	switch s.System {
	case figures.Physical:
		start = startPhysical
	case figures.HealerShared:
		conf["wal_writer_delay"] = "1ms"
	}
	primary, stop, err := start(ctx, o, servers)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	for range o.runs {
		if err := speedOnce(ctx, &s, primary); err != nil {
			return nil, err
		}
		runs = append(runs, s)
	}
	return runs, nil
}

func speedOnce(ctx context.Context, s *figures.Speed, primary *localpg.Server) (err error) {
	for _, m := range []struct {
		into          *float64
		clients, rows int
		length        time.Duration
	}{{&s.One, 1, 1, commitFor}, {&s.Many, figures.ManyClients, 1, commitFor}, {&s.Large, 1, figures.LargeRows, 0}} {
		if err := awaitConfirmers(ctx, primary); err != nil {
			return err
		}
		*m.into, err = commitTime(ctx, primary, m.clients, m.rows, m.length)
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitConfirmers waits until two servers confirm the commits of the primary, and have applied all so far.
func awaitConfirmers(ctx context.Context, primary *localpg.Server) error {
	end, err := localpg.Value[string](ctx, primary, "select pg_current_wal_flush_lsn()::text")
	if err != nil {
		return err
	}
	return localcluster.Await(ctx, func(ctx context.Context) error {
		n, err := localpg.Value[int](ctx, primary, "select count(*) from pg_stat_replication where sync_state = 'quorum' and replay_lsn >= $1::pg_lsn", end)
		if err == nil && n != 2 {
			err = fmt.Errorf("%d servers confirm commits and have caught up, not 2", n)
		}
		return err
	})
}

// commitTime has clients insert rows without a pause, each at least once. It returns the mean time of a transaction in milliseconds.
func commitTime(ctx context.Context, primary *localpg.Server, clients, rows int, length time.Duration) (float64, error) {
	var commits, spent atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range clients {
		group.Go(func() error {
			conn, err := primary.Connect(ctx)
			if err != nil {
				return err
			}
			defer postgres.Hangup(conn.PgConn())
			began := time.Now()
			for more := true; more; more = err == nil && time.Since(began) < length {
				_, err = conn.Exec(ctx, insertEvent, rows)
				commits.Add(1)
			}
			spent.Add(int64(time.Since(began)))
			return err
		})
	}
	err := group.Wait()
	return float64(spent.Load()) / float64(commits.Load()) / float64(time.Millisecond), err
}

// startQuorum returns the function that starts a mesh whose agents manage the quorum.
func startQuorum(settings string) func(context.Context, options, localpg.Options) (*localpg.Server, func() error, error) {
	return func(ctx context.Context, o options, servers localpg.Options) (*localpg.Server, func() error, error) {
		c, err := localcluster.Start(ctx, servers, localcluster.Options{Program: o.program, Settings: settings, Enter: bench.AsService})
		if err != nil {
			return nil, nil, err
		}
		if err := bench.StartAgents(ctx, c); err != nil {
			return nil, nil, errors.Join(err, c.Close())
		}
		return c.Mesh.Node(first), c.Close, nil
	}
}

// startPhysical starts a primary whose commits wait for either of two physical standbys.
func startPhysical(ctx context.Context, _ options, servers localpg.Options) (*localpg.Server, func() error, error) {
	servers.Names, servers.Conf["wal_level"], servers.Conf["track_commit_timestamp"] = []string{first}, "replica", "off"
	mesh, err := localpg.StartMesh(ctx, servers)
	if err != nil {
		return nil, nil, err
	}
	primary, stop := mesh.Node(first), mesh.Close
	for _, name := range []string{second, third} {
		standby, err := mesh.StartStandby(ctx, first, localpg.StandbyOptions{Name: name, Direct: true})
		if err != nil {
			return nil, nil, errors.Join(err, stop())
		}
		rest := stop
		stop = func() error { return errors.Join(standby.Close(), rest()) }
	}
	primary.SetConf("synchronous_standby_names", "ANY 1 (*)")
	if err := primary.Reload(); err != nil {
		return nil, nil, errors.Join(err, stop())
	}
	return primary, stop, nil
}
