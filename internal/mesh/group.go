package mesh

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/parallel"
	"healer/postgres/engine"
	"healer/topology"
)

// Group is some nodes of a mesh, as they were observed.
type Group struct {
	// Seen is the observation of all nodes, Nodes those of the group.
	Seen  topology.Observation
	Nodes []topology.NodeState
	// Links are the subscriptions between the Nodes.
	Links []engine.Pair

	mesh   *Mesh
	listed *listing
	// held has a session for each of the Nodes between Hold and its release.
	held []*pgconn.PgConn
}

// Names are those of the nodes.
func (g *Group) Names() []string {
	names := make([]string, len(g.Nodes))
	for i, n := range g.Nodes {
		names[i] = n.Name
	}
	return names
}

// Where returns the same nodes with only some of the links.
func (g *Group) Where(keep func(engine.Pair, topology.Subscription) bool) *Group {
	return g.WithLinks(slices.DeleteFunc(slices.Clone(g.Links), func(link engine.Pair) bool {
		to, _ := g.Seen.Node(link.To)
		sub, _ := to.From(link.From)
		return !keep(link, sub)
	}))
}

// WithLinks returns the same nodes with other links, such as those that no observation shows yet.
func (g *Group) WithLinks(links []engine.Pair) *Group {
	other := *g
	other.Links, other.listed = links, &listing{}
	return &other
}

// Unreachable returns the fault of the first node that could not be read: it would seem to have no subscriptions.
func (g *Group) Unreachable() error {
	for _, n := range g.Nodes {
		if !n.Reachable {
			return NodeUnreachable(n, "see that the server runs and accepts the DSN")
		}
	}
	return nil
}

// NodeUnreachable is the fault of a node that could not be read.
func NodeUnreachable(n topology.NodeState, hint string) *topology.Fault {
	attempts := strings.Split(strings.TrimSpace(n.Problem), "\n") // the driver lists all
	return &topology.Fault{
		Class: topology.Transient, Code: "node_unreachable", Node: n.Name, Hint: hint,
		Err: errors.New(strings.TrimSpace(attempts[len(attempts)-1])),
	}
}

// UnknownProvider returns a fault if one of the nodes may subscribe to another and nothing shows it: then the links
// may be incomplete, and a table may be listed without a node.
func (g *Group) UnknownProvider() error {
	for _, from := range g.Nodes {
		for _, to := range g.Nodes {
			if sub, unknown := to.UnknownTo(from.Name); unknown {
				return topology.Faultf(topology.Transient, topology.FindingLinkUnknown,
					"nothing shows yet which node subscription %s of %s reads from: it may be %s", sub.Name, to.Name, from.Name)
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
				return &topology.Fault{
					Class: topology.Permanent, Code: "no_subscription", Node: a,
					Hint: "healer status shows the subscriptions that are known",
					Err:  fmt.Errorf("neither %s nor %s subscribes to the other", a, b),
				}
			}
		}
	}
	return nil
}

// Session opens a new session to a node. The caller closes it.
func (g *Group) Session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	s, ok := g.mesh.servers[node]
	if !ok {
		return nil, topology.Faultf(topology.Permanent, "node_unknown", "there is no server for node %q", node)
	}
	return s.Session(ctx)
}

// Sessions returns a session for each of the Nodes, in their order: those that are held, or new ones, which it opens
// at the same time. The caller calls release when it is done, also after an error.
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

// Hold returns the same group with open sessions, which Sessions returns until release. It is for one goroutine that
// makes many short comparisons.
func (g *Group) Hold(ctx context.Context) (_ *Group, release func(), err error) {
	holding := *g
	if holding.held, release, err = g.Sessions(ctx); err != nil {
		release()
		return nil, nil, err
	}
	return &holding, release, nil
}

// HoldAs returns the same group with the sessions that an earlier one holds; false unless it has the same servers, and none
// was restarted.
func (g *Group) HoldAs(earlier *Group) (*Group, bool) {
	holding := *g
	holding.held = earlier.held
	return &holding, !earlier.Broken() && slices.EqualFunc(g.Nodes, earlier.Nodes, func(a, b topology.NodeState) bool {
		return a.Name == b.Name && a.Identity == b.Identity
	})
}

// Broken reports whether a session that is held has ended.
func (g *Group) Broken() bool { return slices.ContainsFunc(g.held, (*pgconn.PgConn).IsClosed) }
