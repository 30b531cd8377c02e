package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
)

// lab has real servers, clusters of agents that watch them, and groups of plain
// memberlist members next to these.
type lab struct {
	o        options
	dir      string
	nodes    []string
	mesh     *localpg.Mesh
	net      *localnet.Network // nil on the loopback
	clusters []*agents
	members  members
	cancel   context.CancelFunc
}

// network has the host of each node; none on the loopback.
type network map[string]*localnet.Host

// serverPort is the servers' port on their hosts.
const serverPort = 5432

// settleLimit limits how long a lab may take to become healthy; seeLimit how long the
// detection of a fault may take.
const (
	settleLimit = 90 * time.Second
	seeLimit    = 60 * time.Second
)

// newLab starts a lab. virtual gives each node its own host on a network that can fail;
// groups is the number of plain groups of each kind.
func newLab(ctx context.Context, o options, clusters, groups int, virtual bool) (_ *lab, err error) {
	l := &lab{o: o, nodes: []string{"n1", "n2", "n3"}}
	ctx, l.cancel = context.WithCancel(ctx)
	defer func() {
		if err != nil {
			err = errors.Join(err, l.close())
		}
	}()
	l.dir, err = os.MkdirTemp("", "healer-detect-")
	if err != nil {
		return nil, err
	}
	l.mesh, err = localpg.StartMesh(ctx, localpg.Options{
		Names: l.nodes, Conf: map[string]string{"max_connections": "600"},
	})
	if err != nil {
		return nil, err
	}
	hosts := network{}
	if virtual {
		l.net, err = localnet.New(l.nodes)
		if err != nil {
			return nil, err
		}
		for _, n := range l.nodes {
			hosts[n] = l.net.Host(n)
			if err := hosts[n].Serve(ctx, fmt.Sprintf("%s:%d", hosts[n].Addr(), serverPort), l.mesh.Node(n).Addr()); err != nil {
				return nil, fmt.Errorf("host %s: %w", n, err)
			}
		}
	}
	if err := l.startAgents(ctx, clusters, hosts); err != nil {
		return nil, err
	}
	if groups > 0 {
		// Their ports are chosen once the agents have theirs.
		if err := l.settled(ctx); err != nil {
			return nil, err
		}
		if err := l.startMembers(ctx, hosts, 2*groups); err != nil {
			return nil, err
		}
	}
	return l, l.settled(ctx)
}

func (l *lab) startAgents(ctx context.Context, clusters int, hosts network) error {
	for i := range clusters {
		a, err := newAgents(ctx, l.o, i, l.mesh, hosts)
		if err != nil {
			return err
		}
		l.clusters = append(l.clusters, a)
		for _, n := range l.nodes {
			if err := a.start(n); err != nil {
				return err
			}
		}
	}
	return nil
}

// settled waits until all nodes are up according to all observers.
func (l *lab) settled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	for _, a := range l.clusters {
		if _, err := a.all(ctx, l.nodes, l.nodes, up); err != nil {
			return err
		}
	}
	return l.members.settled(ctx)
}

func (l *lab) reset() {
	for _, a := range l.clusters {
		a.reset()
	}
	l.members.reset()
}

// seen waits until the given agents of each cluster have judged the victim failed, and adds the trial.
func (l *lab) seen(ctx context.Context, r *figures.Detection, victim string, agents []string, since time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, seeLimit)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	samples := make([]float64, len(l.clusters))
	for i, a := range l.clusters {
		g.Go(func() error {
			at, err := a.all(ctx, agents, []string{victim}, failed)
			samples[i] = bench.Milliseconds(at.Sub(since))
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	r.Samples = append(r.Samples, samples...)
	l.tally(r, victim, since)
	return nil
}

// tally adds a trial of every cluster, and of every plain group: whether it judged a node
// failed that had not.
func (l *lab) tally(r *figures.Detection, victim string, since time.Time) {
	for _, a := range l.clusters {
		r.Trials++
		if a.wrong(victim, since) {
			r.Wrong++
			fmt.Fprintf(l.o.log, "  WRONG in %s: %+v\n", a.name, a.failures)
		}
	}
	l.members.tally(r, victim, since)
}

func (l *lab) close() error {
	var err error
	for _, a := range l.clusters {
		a.killAll()
		err = errors.Join(err, a.cluster.Close())
	}
	l.members.killAll()
	l.cancel()
	if l.net != nil {
		l.net.Close()
	}
	if l.mesh != nil {
		err = errors.Join(err, l.mesh.Close())
	}
	return errors.Join(err, os.RemoveAll(filepath.Clean(l.dir)))
}
