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

// Engine reads the state of the nodes. Its methods are called concurrently for different links. *engine.Engine satisfies it.
type Engine interface {
	ObserveAll(ctx context.Context, lost ...string) topology.Observation
	Subscribed(ctx context.Context, node, provider string) (ready []engine.Replica, copying []topology.TableName, err error)
	Barrier(ctx context.Context, links []engine.Pair) error
}

// Server opens sessions to a node, and queries it. postgres.Server satisfies it.
type Server interface {
	Session(ctx context.Context) (*pgconn.PgConn, error)
	JSON(ctx context.Context, into any, sql string, args ...any) error
}

// Mesh is all nodes of a cluster.
type Mesh struct {
	engine  Engine
	servers map[string]Server
}

// New returns the mesh of the given servers, which are keyed by node name. It does not connect to them.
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
	// firstPause and longestPause are the shortest and longest pause between two observations in AwaitProviders.
	firstPause, longestPause = 100 * time.Millisecond, time.Second
)

// AwaitProviders calls observe until known returns true, the limit has passed or ctx ends, and returns the last observation.
// Waiting is needed because a subscription's provider can be identified only while its apply worker runs. A provider outside the
// cluster is never identified.
//
// The limit does not interrupt an observation, because the nodes that had not been read yet would appear to be down.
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
// Lost nodes are not contacted.
func (m *Mesh) Observe(ctx context.Context, lost ...string) topology.Observation {
	return AwaitProviders(ctx, providersWithin, m.observer(lost...), topology.Observation.ProvidersKnown)
}

func (m *Mesh) observer(lost ...string) func(context.Context) topology.Observation {
	return func(ctx context.Context) topology.Observation { return m.engine.ObserveAll(ctx, lost...) }
}

// Among returns the Group of the given nodes, after waiting up to providersWithin until the providers of their subscriptions are
// known. If a node cannot be read, it returns an error together with a valid Group.
func (m *Mesh) Among(ctx context.Context, nodes ...string) (*Group, error) {
	seen := AwaitProviders(ctx, providersWithin, m.observer(), func(seen topology.Observation) bool {
		g := m.Group(seen, nodes...)
		return g.Unreachable() != nil || !slices.ContainsFunc(g.Nodes, func(n topology.NodeState) bool { return !n.ProvidersKnown() })
	})
	g := m.Group(seen, nodes...)
	if err := ctx.Err(); err != nil {
		return g, err
	}
	return g, g.Unreachable()
}

// Group builds the Group of the named nodes, or of all nodes if none is named, from an observation. It queries no server.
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
			link := engine.Pair{From: from, To: to.Name}
			switch _, subscribes := to.From(from); {
			case from == to.Name:
			case subscribes:
				g.Links = append(g.Links, link)
			default:
				g.Missing = append(g.Missing, link)
			}
		}
	}
	return g
}
