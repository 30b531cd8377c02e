package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	// harmlessFor is how long a fault lasts that takes nothing away.
	harmlessFor = 5 * time.Second
	// watchAfter is how long verdicts count after a fault: an agent that wakes up must not accuse the others either.
	watchAfter = 1500 * time.Millisecond
	// limit bounds each wait.
	limit = 90 * time.Second
	// These ports are those on a host.
	serverPort, apiPort = 5432, 8081
)

func nodes() []string { return []string{"n1", "n2", "n3"} }

// lab is a cluster in which one fault is tried, with plain members beside the agents.
type lab struct {
	*localcluster.Cluster

	fault   fault
	net     *localnet.Network // nil on the loopback
	members []*member
	groups  []group
	result  figures.Detection
}

func (l *lab) start(ctx context.Context, program string) (err error) {
	agents := bench.Agents(program)
	if l.fault.network {
		l.net, err = localnet.New(nodes())
		if err != nil {
			return err
		}
		agents.View = l.view
		agents.Enter = func(node string) error { return errors.Join(l.net.Host(node).Enter(), bench.AsService(node)) }
	}
	servers := localpg.Options{Names: nodes(), Links: true, Schema: []string{"create table item (id int primary key)"}}
	l.Cluster, err = localcluster.Start(ctx, servers, agents)
	if err != nil {
		return err
	}
	logs := map[string]string{}
	for _, node := range nodes() {
		logs[node] = l.Agent(node).Log()
		if err := l.place(ctx, node); err != nil {
			return err
		}
	}
	l.groups = []group{{logs, &l.result.Healer}}
	if err := bench.StartAgents(ctx, l.Cluster); err != nil || l.fault.lost == server {
		return err
	}
	return errors.Join(l.addMembers(ctx, lan, &l.result.LAN), l.addMembers(ctx, tuned, &l.result.Tuned))
}

// place has a node's server answer on its host, and its agent answer the bench.
func (l *lab) place(ctx context.Context, node string) error {
	if l.net == nil {
		return nil
	}
	return errors.Join(
		l.net.Host(node).Serve(ctx, l.onHost(node, serverPort), l.Mesh.Node(node).Addr()),
		l.net.Host(node).Expose(ctx, l.Addr(node).API, l.onHost(node, apiPort)),
	)
}

func (l *lab) onHost(node string, port int) string {
	return fmt.Sprintf("%s:%d", l.net.Host(node).Addr(), port)
}

func (l *lab) view(_ string, a localcluster.Address) localcluster.Address {
	a.DSN += fmt.Sprintf(" host=%s port=%d", l.net.Host(a.Node).Addr(), serverPort) // the last values count
	a.Gossip, a.API = l.onHost(a.Node, 7941), l.onHost(a.Node, apiPort)
	a.NATS, a.Route = l.onHost(a.Node, 4222), l.onHost(a.Node, 6222)
	return a
}

// trial makes the fault once, and returns when the cluster is healthy again.
func (l *lab) trial(ctx context.Context, victim string) error {
	// So that the fault happens anywhere between two probes.
	if err := postgres.Pause(ctx, rand.N(time.Second)); err != nil { //nolint:gosec // no secret
		return err
	}
	began := time.Now().Truncate(time.Millisecond) // as in the logs
	lost := ""
	watch := func() error { return postgres.Pause(ctx, harmlessFor) }
	if l.fault.lost != nothing {
		lost = victim
		watch = func() error { return l.timeVerdicts(ctx, victim, began) }
	}
	if err := errors.Join(l.fault.inject(ctx, l, victim, watch), postgres.Pause(ctx, watchAfter)); err != nil {
		return err
	}
	if err := localcluster.AwaitWithin(ctx, limit, l.Healthy); err != nil {
		return err
	}
	for _, g := range l.groups {
		if err := errors.Join(g.awaitUp(ctx), g.tally(lost, began)); err != nil {
			return err
		}
	}
	return nil
}

// timeVerdicts waits until all surviving observers have judged the victim failed.
func (l *lab) timeVerdicts(ctx context.Context, victim string, began time.Time) error {
	survivors := nodes()
	if l.fault.lost == host {
		survivors = bench.Others(survivors, victim)
	}
	for _, g := range l.groups {
		at, err := g.await(ctx, survivors, victim, failed)
		if err != nil {
			return err
		}
		if at.Before(began) {
			return fmt.Errorf("%s was judged failed before the fault", victim)
		}
		g.outcome.Samples = append(g.outcome.Samples, bench.Milliseconds(at.Sub(began)))
	}
	return nil
}

func (l *lab) close() error {
	for _, m := range l.members {
		if m.program != nil {
			m.program.Kill()
		}
	}
	if l.net != nil {
		defer l.net.Close()
	}
	if l.Cluster == nil {
		return nil
	}
	return l.Close()
}
