// Package mesh describes the nodes of a cluster as they were observed: which of them subscribes to which, the tables that they
// replicate, sessions to them, and the wait until they have applied each other's commits.
//
// The package gets its information from package engine. It reads no rows and changes nothing.
package mesh

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine reads the nodes; it is asked about several links at a time. postgres/engine satisfies it.
type Engine interface {
	ObserveAll(ctx context.Context, lost ...string) topology.Observation
	Subscribed(ctx context.Context, node, provider string) (ready []engine.Replica, copying []topology.TableName, err error)
	Barrier(ctx context.Context, links []engine.Pair) error
}

// Server opens sessions to a node. postgres.Server satisfies it.
type Server interface {
	Session(ctx context.Context) (*pgconn.PgConn, error)
}

// Mesh is all nodes of a cluster.
type Mesh struct {
	engine  Engine
	servers map[string]Server
}

// New returns the mesh of these servers, by the names of their nodes. It does not connect.
func New[S Server](e Engine, servers map[string]S) *Mesh {
	m := &Mesh{engine: e, servers: make(map[string]Server, len(servers))}
	for name, s := range servers {
		m.servers[name] = s
	}
	return m
}

const (
	// providersWithin is how long a command waits until the provider of each subscription is known.
	providersWithin = 10 * time.Second
	// firstPause and longestPause bound the time between two observations of that wait.
	firstPause, longestPause = 100 * time.Millisecond, time.Second
)

// AwaitProviders observes until known is satisfied, the limit has passed or ctx ends, and returns the last
// observation. A subscription's provider shows only while its apply worker runs, and never if it is outside the
// cluster.
//
// The limit ends no observation: the nodes that it has not read yet would seem to be down.
func AwaitProviders(ctx context.Context, limit time.Duration, observe func(context.Context) topology.Observation, known func(topology.Observation) bool) topology.Observation {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	seen := observe(ctx)
	for pause := firstPause; !known(seen) && postgres.Pause(limited, pause) == nil; pause = min(2*pause, longestPause) {
		if now := observe(ctx); ctx.Err() == nil {
			seen = now
		}
	}
	return seen
}

// Observe reads all nodes until the provider of every subscription is known, for at most providersWithin.
func (m *Mesh) Observe(ctx context.Context) topology.Observation {
	return AwaitProviders(ctx, providersWithin, m.observeOnce, topology.Observation.ProvidersKnown)
}

func (m *Mesh) observeOnce(ctx context.Context) topology.Observation { return m.engine.ObserveAll(ctx) }

// Among observes the mesh until the providers of these nodes' subscriptions are known, for at most providersWithin,
// and returns their group. It fails if one of them cannot be read; the group is valid then too.
func (m *Mesh) Among(ctx context.Context, nodes ...string) (*Group, error) {
	seen := AwaitProviders(ctx, providersWithin, m.observeOnce, func(seen topology.Observation) bool {
		g := m.Group(seen, nodes...)
		return g.Unreachable() != nil || !slices.ContainsFunc(g.Nodes, func(n topology.NodeState) bool { return !n.ProvidersKnown() })
	})
	g := m.Group(seen, nodes...)
	if err := ctx.Err(); err != nil {
		return g, err
	}
	return g, g.Unreachable()
}

// Group returns these nodes of an observation, or all if none is named. It asks no server.
func (m *Mesh) Group(seen topology.Observation, nodes ...string) *Group {
	if len(nodes) == 0 {
		nodes = seen.Names()
	}
	g := &Group{Seen: seen, mesh: m, listed: &listing{}}
	for _, name := range nodes {
		n, _ := seen.Node(name)
		n.Name = name
		g.Nodes = append(g.Nodes, n)
	}
	for _, from := range nodes {
		for _, to := range g.Nodes {
			if _, subscribes := to.From(from); subscribes && from != to.Name {
				g.Links = append(g.Links, engine.Pair{From: from, To: to.Name})
			}
		}
	}
	return g
}
