package main

import (
	"context"
	"errors"
	"math/rand/v2"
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

// written is how many transactions each node commits a second. Each updates one row: what it costs to read the
// log depends on the commits more than on the rows.
const written = 500

// clients is how many sessions on each node share that work, so that they keep up on a busy machine.
const clients = 10

// halfRound lies between a round of the comparison and the begin of the measurement. Otherwise a round would coincide with its end,
// and be counted or not by chance.
const halfRound = 5 * time.Second

// repairLimit bounds the wait for the repair of a row.
const repairLimit = 2 * time.Minute

// over is how much more a transaction costs than with another cost, in percent.
func over(c, other figures.Cost) float64 {
	return 100 * (c.Total()/c.Rate/(other.Total()/other.Rate) - 1)
}

func mean(a, b figures.Cost) figures.Cost {
	return figures.Cost{Mesh: (a.Mesh + b.Mesh) / 2, Agent: (a.Agent + b.Agent) / 2, Server: (a.Server + b.Server) / 2, Rate: (a.Rate + b.Rate) / 2}
}

// drift measures what hands-off agents cost while all nodes write, and how soon they repair a row that drifts apart. The
// mesh alone is measured before and after them, because a table that is updated gets dearer or cheaper over time.
func drift(ctx context.Context, o options, rows int) (r figures.Comparison, err error) {
	r = figures.Comparison{Name: "found while written", Rows: rows}
	mesh, err := startMesh(ctx, o, rows)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, mesh.Close()) }()

	run, stop := context.WithCancel(ctx)
	writers, run := errgroup.WithContext(run)
	for i, s := range mesh.Nodes() {
		for range clients {
			writers.Go(func() error { return write(run, s, i, len(mesh.Nodes()), rows) })
		}
	}
	defer func() {
		stop()
		err = errors.Join(err, writers.Wait())
	}()
	if _, err := spent(run, mesh, nil, o.span/4); err != nil { // sessions warm up
		return r, err
	}
	before, err := spent(run, mesh, nil, o.span/2)
	if err != nil {
		return r, err
	}
	r.With, r.FoundAfter, err = session(run, o, mesh)
	if err != nil {
		return r, err
	}
	after, err := spent(run, mesh, nil, o.span/2)
	r.Without = mean(before, after)
	r.More = over(r.With, r.Without)
	return r, err
}

func startMesh(ctx context.Context, o options, rows int) (*localpg.Mesh, error) {
	return localpg.StartMesh(ctx, localpg.Options{
		Major: o.major, Load: append(fill(rows), "vacuum item"),
		// The time of a worker that has ended could not be told from that of an agent's session.
		// A checkpoint would make one of the measurements write whole pages.
		Conf: map[string]string{"shared_buffers": "256MB", "max_wal_size": "16GB", "autovacuum": "off", "checkpoint_timeout": "1h"},
	})
}

// session runs agents for a while. It returns the cost meanwhile, and how long a row that drifts apart takes to be repaired.
func session(ctx context.Context, o options, mesh *localpg.Mesh) (spends figures.Cost, after float64, err error) {
	err = handsOff(ctx, o, mesh, func(c *localcluster.Cluster) (err error) {
		if err := postgres.Pause(ctx, halfRound); err != nil {
			return err
		}
		spends, err = spent(ctx, mesh, c.Agents(), o.span)
		if err != nil {
			return err
		}
		after, err = repaired(ctx, mesh)
		return err
	})
	return spends, after, err
}

// handsOff calls do while agents run, once they have compared for the first time.
func handsOff(ctx context.Context, o options, mesh *localpg.Mesh, do func(*localcluster.Cluster) error) (err error) {
	c, err := localcluster.On(ctx, mesh, bench.Agents(o.program))
	if err != nil {
		return err
	}
	defer func() {
		for _, a := range c.Agents() {
			a.Stop()
		}
		err = errors.Join(err, c.Close())
	}()
	if err := bench.StartAgents(ctx, c); err != nil {
		return err
	}
	if err := bench.Await(ctx, c, comparing); err != nil {
		return err
	}
	return do(c)
}

// comparing is the condition that the continuous comparison has made its first round.
func comparing(s api.Status) error {
	if s.Verification.Until.IsZero() {
		return errors.New("nothing is compared yet")
	}
	return nil
}

// write updates rows of a node's own until ctx ends: nodes that write the same row would differ. As with
// pgbench --rate, transactions are due at random moments, and those that are late are made up for.
//
//nolint:gosec // a load needs no secret numbers
func write(ctx context.Context, s *localpg.Server, node, nodes, rows int) error {
	conn, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	for due := time.Now(); ; due = due.Add(time.Duration(rand.ExpFloat64() * float64(clients*time.Second/written))) {
		err = postgres.Pause(ctx, time.Until(due))
		if err == nil {
			_, err = conn.Exec(ctx, `update item set amount = amount + 1 where id = $1`, rand.IntN(max(rows/nodes, 1))*nodes+node+1)
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case time.Since(due) > time.Second:
			due = time.Now() // the machine is too busy: the result has the rate that was reached
		}
	}
}

// reading is the processor time that servers and agents have used so far.
type reading struct {
	at time.Time
	// servers is that of the processes that serve agents, mesh that of all others.
	agents, servers, mesh float64
	// writes counts the transactions that have written on any one node, its own and the others'.
	writes float64
	// others are the servers' processes that do not serve agents.
	others []int
}

func (r reading) total() float64 { return r.agents + r.servers + r.mesh }

func read(ctx context.Context, mesh *localpg.Mesh, agents []*localcluster.Agent) (r reading, err error) {
	for _, s := range mesh.Nodes() {
		others, err := localpg.Column[int](ctx, s, `select pid from pg_stat_activity where application_name not like 'healer%' order by 1`)
		if err != nil {
			return r, err
		}
		cpu, err := bench.ServerCPU(s.DataDir(), others...)
		if err != nil {
			return r, err
		}
		for _, pid := range others {
			r.mesh += bench.CPU(pid)
		}
		r.servers, r.others = r.servers+cpu, append(r.others, others...)
	}
	for _, a := range agents {
		r.agents += bench.CPU(a.PID())
	}
	r.writes, err = localpg.Value[float64](ctx, mesh.Node("n1"), `select pg_snapshot_xmax(pg_current_snapshot())::text::float8`)
	r.at = time.Now()
	return r, err
}

// spent measures the cost of each node.
func spent(ctx context.Context, mesh *localpg.Mesh, agents []*localcluster.Agent, span time.Duration) (figures.Cost, error) {
	before, err := read(ctx, mesh, agents)
	if err != nil {
		return figures.Cost{}, err
	}
	if err := postgres.Pause(ctx, span); err != nil {
		return figures.Cost{}, err
	}
	after, err := read(ctx, mesh, agents)
	if err != nil {
		return figures.Cost{}, err
	}
	if slices.ContainsFunc(before.others, func(pid int) bool { return !slices.Contains(after.others, pid) }) {
		return figures.Cost{}, errors.New("a server process has ended, and its time would count as that of the agents' sessions")
	}
	each := after.at.Sub(before.at).Seconds() * float64(len(mesh.Nodes()))
	return figures.Cost{
		Agent: 100 * (after.agents - before.agents) / each, Server: 100 * (after.servers - before.servers) / each,
		Mesh: 100 * (after.mesh - before.mesh) / each, Rate: (after.writes - before.writes) / each,
	}, nil
}

// repaired adds a row, which no writer overwrites, under an origin of its own, so that it stays on that node, and
// returns how long it takes until the others have it.
func repaired(ctx context.Context, mesh *localpg.Mesh) (float64, error) {
	_, err := mesh.Node("n2").Exec(ctx, `do $$ begin
		perform pg_replication_origin_create('bench'); perform pg_replication_origin_session_setup('bench');
		insert into item values (0, 'drifted', 0, now(), ''); end $$`)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	err = localcluster.AwaitWithin(ctx, repairLimit, func(ctx context.Context) error {
		for _, s := range mesh.Nodes() {
			if has, err := localpg.Value[bool](ctx, s, `select exists (select from item where id = 0)`); err != nil || !has {
				return errors.Join(err, errors.New("a node lacks the row"))
			}
		}
		return nil
	})
	return seconds(time.Since(begin)), err
}
