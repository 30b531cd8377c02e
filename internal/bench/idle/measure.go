package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

func measure(ctx context.Context, o options, nodes int) (_ figures.IdleCluster, err error) {
	c, err := localcluster.Start(ctx, bench.WithTables(nodes, o.major, o.tables), bench.Agents(o.program))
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
	per := func(sum, scale float64) float64 { return sum * scale / float64(nodes) }
	rest := figures.IdleCluster{
		Nodes: nodes, Agent: per(with.agents, 100), Server: per(with.servers, 100),
		Statements: per(with.statements, 1), Sessions: with.sessions / float64(nodes),
		LogLines: per(with.lines, 60), WAL: per(with.wal, 60),
	}
	rest.Memory, err = bench.AgentMemory(c)
	return rest, err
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
