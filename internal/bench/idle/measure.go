package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

// measure measures a cluster without agents, and then with them.
func measure(ctx context.Context, o options, nodes int, out io.Writer) (_ figures.IdleCluster, err error) {
	mesh, err := localpg.StartMesh(ctx, bench.WithTables(nodes, o.major, o.tables))
	if err != nil {
		return figures.IdleCluster{}, err
	}
	defer func() { err = errors.Join(err, mesh.Close()) }()
	alone, err := span(ctx, min(o.length, time.Minute), mesh, nil)
	if err != nil {
		return figures.IdleCluster{}, err
	}
	if o.before != "" {
		earlier, err := withAgents(ctx, options{program: o.before, length: o.length, rest: o.rest}, mesh, alone, out)
		if err != nil {
			return figures.IdleCluster{}, err
		}
		fmt.Fprintf(out, "%s:\n%s\n", o.before, figures.Idle{Cases: []figures.IdleCluster{earlier}}.Table())
	}
	return withAgents(ctx, o, mesh, alone, out)
}

// withAgents measures what the agents of a program add to what the servers do alone.
func withAgents(ctx context.Context, o options, mesh *localpg.Mesh, alone reading, out io.Writer) (_ figures.IdleCluster, err error) {
	nodes, agents := len(mesh.Names()), bench.Agents(o.program)
	c, err := localcluster.On(ctx, mesh, agents)
	if err != nil {
		return figures.IdleCluster{}, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := bench.StartAgents(ctx, c); err != nil {
		return figures.IdleCluster{}, err
	}
	if err := postgres.Pause(ctx, o.rest); err != nil {
		return figures.IdleCluster{}, err
	}
	with, err := span(ctx, o.length, c.Mesh, c.Agents())
	if err != nil {
		return figures.IdleCluster{}, err
	}
	per := func(with, alone float64, scale float64) float64 { return max(0, with-alone) * scale / float64(nodes) }
	rest := figures.IdleCluster{
		Nodes: nodes, Agent: per(with.agents, 0, 100), Server: per(with.servers, alone.servers, 100),
		Statements: per(with.statements, alone.statements, 1), Sessions: with.sessions / float64(nodes),
		LogLines: per(with.lines, alone.lines, 60), WAL: per(with.wal, alone.wal, 60),
	}
	if o.changes > 0 { // with many tables these take long
		fmt.Fprintf(out, "%s:\n%s\n", o.program, figures.Idle{Cases: []figures.IdleCluster{rest}}.Table())
	}
	return rest, timeChanges(ctx, c, o.changes, out)
}

// reading holds sums over all nodes: seconds of processor time, and counters.
type reading struct {
	agents, servers, statements, sessions, lines, wal float64
}

// span returns how much happened per second during that time.
func span(ctx context.Context, length time.Duration, mesh *localpg.Mesh, agents []*localcluster.Agent) (reading, error) {
	before, err := read(ctx, mesh, agents)
	if err != nil {
		return reading{}, err
	}
	begin := time.Now()
	if err := postgres.Pause(ctx, length); err != nil {
		return reading{}, err
	}
	after, err := read(ctx, mesh, agents)
	s := time.Since(begin).Seconds()
	return reading{
		agents: (after.agents - before.agents) / s, servers: (after.servers - before.servers) / s,
		statements: (after.statements - before.statements) / s, sessions: after.sessions,
		lines: (after.lines - before.lines) / s, wal: (after.wal - before.wal) / s,
	}, err
}

// countsSQL reads a server's transactions and its WAL position. An idle agent runs each
// statement in its own transaction.
const countsSQL = `select xact_commit + xact_rollback,
	(select count(*) from pg_stat_activity where application_name like 'healer%'), pg_current_wal_insert_lsn() - '0/0'::pg_lsn
	from pg_stat_database where datname = current_database()`

func read(ctx context.Context, mesh *localpg.Mesh, agents []*localcluster.Agent) (r reading, err error) {
	for _, a := range agents {
		r.agents += bench.CPU(a.PID())
	}
	for _, s := range mesh.Nodes() {
		conn, err := s.Connect(ctx)
		if err != nil {
			return r, err
		}
		var statements, sessions, wal float64
		err = errors.Join(conn.QueryRow(ctx, countsSQL).Scan(&statements, &sessions, &wal), conn.Close(ctx))
		if err != nil {
			return r, err
		}
		cpu, err := bench.ServerCPU(s.DataDir())
		if err != nil {
			return r, err
		}
		r.statements, r.sessions, r.wal, r.servers = r.statements+statements, r.sessions+sessions, r.wal+wal, r.servers+cpu
		r.lines += float64(strings.Count(s.Logged(0), "\n"))
	}
	return r, nil
}
