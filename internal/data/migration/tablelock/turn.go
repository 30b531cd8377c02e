package tablelock

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/topology"
)

// drainSQL commits a record, and selects an LSN that a node has reached once it has all earlier commits.
const drainSQL = "SELECT to_jsonb(healer_ddl.send_passes())"

// turn is one attempt to lock tables on the same nodes.
type turn struct {
	*migration
	peers []*node
	// deadline is set once clients are held up.
	deadline time.Time
}

// leavesOut reports whether a node has come back since the turn began.
func (t turn) leavesOut() bool {
	for name := range t.Servers {
		if name == t.origin.name || slices.Contains(t.peers, t.nodes[name]) {
			continue
		}
		if t.rejoins(name) || !t.absent(name) {
			return true
		}
	}
	return false
}

// await gives the answers of obstacle until that has none.
func (t turn) await(ctx context.Context, obstacle func() string) error {
	for {
		if err := t.look(ctx, 0); err != nil {
			return err
		}
		if !t.wants(t.request) {
			return errWithdrawn
		}
		if slices.ContainsFunc(t.peers, func(n *node) bool { return t.nodes[n.name] != n || t.absent(n.name) }) {
			return errAgain
		}
		answer := obstacle()
		if answer == "" {
			return nil
		}
		t.say(answer)
		if !t.deadline.IsZero() && time.Now().After(t.deadline) {
			return errAgain
		}
		if err := t.rest(ctx); err != nil {
			return err
		}
	}
}

// drain waits until each node has what the others have committed so far, and as much as they have of the fenced nodes.
func (t turn) drain(ctx context.Context) error {
	nodes := append([]*node{t.origin}, t.peers...)
	ends := make([]topology.LSN, len(nodes))
	err := parallel.Each(nodes, func(i int, n *node) error {
		return n.ask(ctx, &ends[i], drainSQL)
	})
	if err != nil {
		t.Log.Warn("cannot drain the links for a migration", "error", err)
		return errAgain
	}
	awaitProgress := func(to *node) {
		beyond := map[string]topology.LSN{}
		for i, from := range nodes {
			if from != to {
				beyond[t.link(from.name, to.name)] = ends[i]
			}
		}
		to.awaitProgress(ctx, beyond)
	}
	awaitProgress(nodes[len(nodes)-1]) // by then the others are mostly done too
	var last topology.LSN
	return t.await(ctx, func() string {
		for i, from := range nodes {
			for _, to := range nodes {
				link := t.link(from.name, to.name)
				progress := to.state.Progress[link]
				if from == to || progress > ends[i] {
					continue
				}
				// Nothing arrives while a walsender reads a large transaction.
				reading := slices.Contains(from.state.Decoding, t.subscription(from.name, to.name).Slot)
				word := "link"
				if progress != last || reading || slices.Contains(to.state.Working, link) {
					word = "busy"
				}
				last = progress
				awaitProgress(to)
				return fmt.Sprint(word, " ", from.name, " ", to.name)
			}
		}
		healing := slices.IndexFunc(nodes, func(n *node) bool { return n.state.Healing })
		if healing >= 0 && t.deadline.IsZero() {
			return "heal " + nodes[healing].name
		}
		return t.gap()
	})
}

func (t turn) gap() string {
	for lost := range t.Servers {
		progress := func(n *node) topology.LSN { return n.state.Progress[t.link(lost, n.name)] }
		differs := func(n *node) bool {
			if n.fences(lost) {
				return progress(n) != progress(t.origin)
			}
			return progress(n) < progress(t.origin) // the migration could not be applied there before the rest
		}
		if t.origin.fences(lost) && slices.ContainsFunc(t.peers, differs) {
			return "gap " + lost
		}
	}
	return ""
}

// close gives each table a gate on each node, again if that has opened, and says why clients may still be writing.
func (t turn) close(ctx context.Context, tables []table) (obstacle string) {
	for _, n := range t.peers {
		if n.keeper == nil || n.keeper.ended.Load() {
			t.logFailure(n.keeper)
			n.keeper = t.start(ctx, n.server, n.server.keeping, "SELECT healer_ddl.keep_gates($1, $2, $3)",
				t.asked.Name, t.link(t.origin.name, n.name), n.conn.PID())
		}
		for _, table := range tables {
			at := slices.IndexFunc(n.gates, func(g *gate) bool { return g.ID == table.ID && !g.unwanted })
			if at < 0 {
				at = len(n.gates)
				n.gates = append(n.gates, &gate{table: table})
			}
			if g := n.gates[at]; g.call == nil || g.opened() {
				t.logFailure(g.call)
				g.call = t.start(ctx, n.server, n.server.gating, "SELECT to_jsonb(healer_ddl.close_gate($1, $2, $3))",
					t.asked.Name, table.Name, table.Readable)
			}
		}
		obstacle = cmp.Or(obstacle, n.obstacle())
	}
	return obstacle
}

func (t turn) logFailure(c *call) {
	if c != nil && c.err != nil {
		t.Log.Warn("cannot close a table for a migration", "error", c.err)
	}
}

// seal tells the gatekeepers that the rows have arrived, unless a gate has opened or a node has come back since the
// drain began.
func (t turn) seal(ctx context.Context) error {
	if t.leavesOut() {
		return errAgain
	}
	for _, n := range t.peers {
		if n.obstacle() != "" {
			return errAgain
		}
		for _, g := range n.gates {
			g.sealed = true
		}
	}
	return t.steer(ctx)
}
