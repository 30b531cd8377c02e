package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// tablesSQL makes pgbench's tables at a scale, with a key for the history, and a table for small commits.
const tablesSQL = `create table pgbench_branches as
	select bid, 0 as bbalance, null::char(88) as filler from generate_series(1, %[1]d) bid;
create table pgbench_tellers as
	select tid, (tid + 9) / 10 as bid, 0 as tbalance, null::char(84) as filler from generate_series(1, %[1]d * 10) tid;
create table pgbench_accounts as select aid, (aid + 99999) / 100000 as bid, 0 as abalance, ''::char(84) as filler
	from generate_series(1, %[1]d * 100000) aid;
create table pgbench_history (
	tid int, bid int, aid int, delta int, mtime timestamp, filler char(22), id bigserial primary key);
alter table pgbench_branches add primary key (bid);
alter table pgbench_tellers add primary key (tid);
alter table pgbench_accounts add primary key (aid);
create table event (id bigserial primary key, payload text not null)`

//go:embed preload/flush.c
var slowFlush string

func buildSlowFlush(ctx context.Context, dir string) (string, error) {
	library := filepath.Join(dir, "flush.so")
	cc := exec.CommandContext(ctx, "cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-")
	cc.Stdin = strings.NewReader(slowFlush)
	if said, err := cc.CombinedOutput(); err != nil {
		return "", fmt.Errorf("cc: %w: %s", err, said)
	}
	//nolint:gosec // the servers run as another user
	return library, errors.Join(os.Chmod(dir, 0o755), os.Chmod(library, 0o755))
}

// writer is a server whose commits wait for one of two others.
type writer struct {
	*localpg.Server
	// agent is nil with physical standbys.
	agent *localcluster.Agent
	// streams is how many connections confirm its commits.
	streams int
	// stop ends the whole cluster.
	stop func() error
}

func startWriter(ctx context.Context, system string, o options, library string) (*writer, error) {
	servers := localpg.Options{
		Names: nodes(), Major: o.major, Durable: true, Env: []string{"LD_PRELOAD=" + library},
		Load: []string{fmt.Sprintf(tablesSQL, o.scale), "vacuum analyze"},
		Conf: map[string]string{
			"wal_writer_delay": "200ms", "wal_sender_timeout": "60s", "wal_receiver_timeout": "60s",
			"shared_buffers": "512MB", "max_wal_size": "8GB", "checkpoint_timeout": "1h", "autovacuum": "off",
			// Copying the servers takes a checkpoint, after which a short run would write little but page images.
			"full_page_writes": "off",
		},
	}
	if system == figures.Physical {
		return startPhysical(ctx, servers)
	}
	c, err := localcluster.Start(ctx, servers, bench.Agents(o.program, chosen(system)))
	if err != nil {
		return nil, err
	}
	if err := bench.StartAgents(ctx, c); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return meshWriter(c), nil
}

// meshWriter returns the first node. Both others confirm through a subscription and a receiver.
func meshWriter(c *localcluster.Cluster) *writer {
	return &writer{Server: c.Mesh.Node(first), agent: c.Agent(first), streams: 4, stop: c.Close}
}

func startPhysical(ctx context.Context, servers localpg.Options) (*writer, error) {
	servers.Names = []string{first}
	servers.Conf["wal_level"] = "replica"
	servers.Conf["track_commit_timestamp"] = "off"
	mesh, err := localpg.StartMesh(ctx, servers)
	if err != nil {
		return nil, err
	}
	w := &writer{Server: mesh.Node(first), streams: 2, stop: mesh.Close}
	for _, name := range []string{second, third} {
		standby, err := mesh.StartStandby(ctx, first, localpg.StandbyOptions{Name: name, Direct: true})
		if err != nil {
			return nil, errors.Join(err, w.stop())
		}
		rest := w.stop
		w.stop = func() error { return errors.Join(standby.Close(), rest()) }
	}
	w.SetConf("synchronous_standby_names", "ANY 1 (*)")
	if err := w.Reload(); err != nil {
		return nil, errors.Join(err, w.stop())
	}
	return w, nil
}

const settledSQL = `select count(*) = $1 and count(*) filter (where replay_lsn >= $2::pg_lsn) = 2
	from pg_stat_replication where sync_state = 'quorum'`

// settle waits until all streams confirm commits, and both other servers have applied all so far.
func (w *writer) settle(ctx context.Context) error {
	end, err := localpg.Value[string](ctx, w.Server, "select pg_current_wal_flush_lsn()::text")
	if err != nil {
		return err
	}
	return localcluster.AwaitWithin(ctx, trialLimit, func(ctx context.Context) error {
		settled, err := localpg.Value[bool](ctx, w.Server, settledSQL, w.streams, end)
		if err == nil && !settled {
			err = fmt.Errorf("fewer than %d streams confirm commits, or a server has not reached %s", w.streams, end)
		}
		return err
	})
}

// usage is the processor time of a writer's server and agent so far, and the number of pgbench's transactions.
type usage struct{ seconds, transactions float64 }

func (w *writer) used(ctx context.Context) (u usage, err error) {
	u.transactions, err = localpg.Value[float64](ctx, w.Server, "select count(*)::float8 from pgbench_history")
	if err != nil {
		return u, err
	}
	u.seconds, err = bench.ServerCPU(w.DataDir())
	if w.agent != nil {
		u.seconds += bench.CPU(w.agent.PID())
	}
	return u, err
}
