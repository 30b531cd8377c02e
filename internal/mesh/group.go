package mesh

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/postgres/engine"
	"healer/topology"
)

// Group is a subset of a mesh's nodes, in the state in which they were observed.
type Group struct {
	// Seen is the observed state of all nodes of the mesh. Nodes holds only the group's nodes.
	Seen  topology.Observation
	Nodes []topology.NodeState
	// Links are the subscriptions between the Nodes.
	Links []engine.Pair
	// Missing are the directions between them that have no known subscription, so that no barrier covers them.
	Missing []engine.Pair

	mesh   *Mesh
	listed *listing
	// held has one session for each of the Nodes, from the call of Hold until its release function is called.
	held []*pgconn.PgConn
}

// Names returns the names of the group's nodes.
func (g *Group) Names() []string {
	names := make([]string, len(g.Nodes))
	for i, n := range g.Nodes {
		names[i] = n.Name
	}
	return names
}

// Where returns a copy of the group with only the links for which keep returns true. For one that is Missing, keep
// gets the zero Subscription.
func (g *Group) Where(keep func(engine.Pair, topology.Subscription) bool) *Group {
	unwanted := func(link engine.Pair) bool {
		to, _ := g.Seen.Node(link.To)
		sub, _ := to.From(link.From)
		return !keep(link, sub)
	}
	other := g.WithLinks(slices.DeleteFunc(slices.Clone(g.Links), unwanted))
	other.Missing = slices.DeleteFunc(slices.Clone(g.Missing), unwanted)
	return other
}

// Enabled returns a copy of the group with only the links whose subscriptions are enabled.
func (g *Group) Enabled() *Group {
	return g.Where(func(_ engine.Pair, sub topology.Subscription) bool { return sub.Enabled })
}

// WithLinks returns a copy of the group with the given links, which may include links that have not been observed yet.
func (g *Group) WithLinks(links []engine.Pair) *Group {
	other := *g
	other.Links, other.listed = links, &listing{}
	return &other
}

// Unreachable returns a fault for the first node that could not be read, or nil. Without this check, the node would appear to
// have no subscriptions.
func (g *Group) Unreachable() error {
	for _, n := range g.Nodes {
		if !n.Reachable {
			return NodeUnreachable(n, "check that the server is running and accepts the node's dsn")
		}
	}
	return nil
}

// NodeUnreachable returns the fault for a node that could not be read.
func NodeUnreachable(n topology.NodeState, hint string) *topology.Fault {
	attempts := strings.Split(strings.TrimSpace(n.Problem), "\n") // the driver reports each connection attempt on its own line
	return codes.New("node_unreachable").On(n.Name).Transient().Remedy(hint).
		Errorf("%s", strings.TrimSpace(attempts[len(attempts)-1]))
}

// UnknownProvider returns a fault if a node has a subscription whose provider is not known yet and may be in the group. Links may
// then be incomplete, and a table's list of nodes may lack one.
func (g *Group) UnknownProvider() error {
	for _, from := range g.Nodes {
		for _, to := range g.Nodes {
			if sub, unknown := to.UnknownTo(from.Name); unknown {
				return codes.New(topology.FindingLinkUnknown).Transient().
					Errorf("cannot tell yet whether the publisher of subscription %s on %s is node %s, "+
						"so Healer waits; if this persists, run healer doctor", sub.Name, to.Name, from.Name)
			}
		}
	}
	return nil
}

// Unlinked returns a fault unless every two nodes replicate in at least one direction.
func (g *Group) Unlinked() error {
	names := g.Names()
	for i, a := range names {
		for _, b := range names[i+1:] {
			if !slices.Contains(g.Links, engine.Pair{From: a, To: b}) && !slices.Contains(g.Links, engine.Pair{From: b, To: a}) {
				return codes.New("no_subscription").On(a).
					Remedy("healer status shows the subscriptions that are known").
					Errorf("neither %s nor %s subscribes to the other", a, b)
			}
		}
	}
	return nil
}

// Server returns the server of one of the Nodes.
func (g *Group) Server(node string) Server { return g.mesh.servers[node] }

// Session opens a new session to a node. The caller closes it.
func (g *Group) Session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	s, ok := g.mesh.servers[node]
	if !ok {
		return nil, codes.New("node_unknown").
			Errorf("node %q has no dsn: check its name, and its entry under `nodes` in the configuration file", node)
	}
	return s.Session(ctx)
}

// Sessions returns one session for each of the Nodes, in the same order. It returns the sessions opened by Hold if there are any,
// and otherwise opens new ones concurrently. The caller must call release when it is done, even after an error.
func (g *Group) Sessions(ctx context.Context) (conns []*pgconn.PgConn, release func(), err error) {
	if g.held != nil {
		return g.held, func() {}, nil
	}
	opened := make([]*pgconn.PgConn, len(g.Nodes))
	err = parallel.Each(g.Nodes, func(i int, n topology.NodeState) (err error) {
		opened[i], err = g.Session(ctx, n.Name)
		return err
	})
	return opened, func() {
		for _, conn := range opened {
			if conn != nil {
				_ = conn.Close(context.WithoutCancel(ctx)) // the socket is closed whatever the error
			}
		}
	}, err
}

// Hold returns a copy of the group that keeps a session to each node open, for Sessions to return, until release is called. It is
// meant for a single goroutine that makes many short comparisons.
func (g *Group) Hold(ctx context.Context) (_ *Group, release func(), err error) {
	holding := *g
	holding.held, release, err = g.Sessions(ctx)
	if err != nil {
		release()
		return nil, nil, err
	}
	return &holding, release, nil
}

// HoldAs returns a copy of the group that reuses the sessions held by an earlier group. It returns false if one of those sessions
// has ended, if the two groups have different servers, or if a server has restarted.
func (g *Group) HoldAs(earlier *Group) (*Group, bool) {
	holding := *g
	holding.held = earlier.held
	return &holding, !earlier.Broken() && slices.EqualFunc(g.Nodes, earlier.Nodes, func(a, b topology.NodeState) bool {
		return a.Name == b.Name && a.Identity == b.Identity
	})
}

// Broken reports whether any session opened by Hold has been closed.
func (g *Group) Broken() bool { return slices.ContainsFunc(g.held, (*pgconn.PgConn).IsClosed) }
