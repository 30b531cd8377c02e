package tablelock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/topology"
)

// firstTurn is how long clients are held up at first for a lock that is not granted. Then they go on for a moment,
// which also ends a deadlock that no single server sees. Each further turn is twice as long.
const firstTurn = 2 * time.Second

// perGate is added to a turn for the login of each gate.
const perGate = 200 * time.Millisecond

var (
	errWithdrawn = errors.New("the request is withdrawn")
	// errAgain ends a turn.
	errAgain = errors.New("the tables have to be closed anew")
)

// grant locks the tables of the current request, and sets the answer.
func (m *migration) grant(ctx context.Context, requested []table) error {
	if m.Mixed() {
		m.say("mixed")
		return nil
	}
	tables, err := withParts(ctx, m.origin.session, requested)
	if err != nil {
		return err
	}
	if requested[0].Optional && m.earlier.idle(tables) {
		m.say("idle")
		return nil
	}
	tables = slices.DeleteFunc(tables, m.holds)
	m.say("slow " + m.origin.name)
	for turn := firstTurn; ; {
		began := time.Now()
		if err := m.takeTurn(ctx, tables, turn); !errors.Is(err, errAgain) {
			return err
		}
		m.open(func(g *gate) bool { return g.Request == m.request })
		if time.Since(began) > turn {
			turn *= 2
		}
	}
}

func (m *migration) holds(t table) bool {
	for _, n := range m.nodes {
		if slices.ContainsFunc(n.gates, func(g *gate) bool { return g.ID == t.ID && !g.unwanted }) {
			return true
		}
	}
	return false
}

// takeTurn drains the links once before it closes anything, so that no client waits for a link that is behind.
func (m *migration) takeTurn(ctx context.Context, tables []table, limit time.Duration) error {
	peers, err := m.gather(ctx)
	if err != nil {
		return err
	}
	for _, n := range peers {
		if n.state.Outdated {
			m.say("old " + n.name)
			return nil
		}
		if n.keeper == nil {
			m.room = min(m.room, max(n.state.Free/2, fewestGates))
		}
	}
	t := turn{migration: m, peers: peers}
	if err := t.drain(ctx); err != nil {
		return err
	}
	gated := fitting(tables, m.room)
	t.deadline = time.Now().Add(limit + time.Duration(len(gated))*perGate)
	if err := t.await(ctx, func() string { return t.close(ctx, gated) }); err != nil {
		return err
	}
	if err := t.drain(ctx); err != nil {
		return err
	}
	if err := t.seal(ctx); err != nil {
		return err
	}
	m.room -= len(gated)
	m.say("held")
	if len(gated) < len(tables) {
		m.say("part")
	}
	return nil
}

// link returns the replication origin under which a node applies the transactions of another; "" if there is none.
func (m *migration) link(from, to string) string {
	n, _ := m.Observation().Node(to)
	sub, _ := n.From(from)
	return sub.Origin
}

// absent reports whether a node is not waited for.
func (m *migration) absent(name string) bool {
	obs := m.Observation()
	peer, _ := obs.Node(name)
	origin, _ := obs.Node(m.origin.name)
	_, unknown := origin.UnknownTo(name)
	switch {
	case m.origin.fences(name), obs.Rebuilding(name):
		return true
	case !peer.Reachable && slices.Contains(m.Maintenance(), name):
		return true
	case unknown, len(origin.Subscriptions) == 0:
		return false
	}
	return m.link(name, m.origin.name) == "" // it has yet to be added
}

// gather waits for a session on each other node that is not absent.
func (m *migration) gather(ctx context.Context) (peers []*node, _ error) {
	err := turn{migration: m}.await(ctx, func() string {
		var missing []string
		peers = nil
		for _, name := range slices.Sorted(maps.Keys(m.Servers)) {
			switch {
			case name == m.origin.name, m.absent(name):
			case m.nodes[name] == nil:
				missing = append(missing, name)
			default:
				peers = append(peers, m.nodes[name])
			}
		}
		return m.join(ctx, missing)
	})
	return peers, err
}

// join connects to nodes, and returns the answer until they have been read.
func (m *migration) join(ctx context.Context, names []string) (answer string) {
	sessions := make([]session, len(names))
	errs := parallel.Errors(names, func(i int, name string) (err error) {
		if n, _ := m.Observation().Node(name); !n.Reachable {
			return errAgain
		}
		sessions[i], err = connect(ctx, m.Servers[name])
		return err
	})
	for i, name := range names {
		if errs[i] != nil {
			answer = "down " + name
			continue
		}
		m.nodes[name] = &node{session: sessions[i], name: name}
		answer = cmp.Or(answer, "slow "+name)
	}
	return answer
}

// turn is one attempt to lock tables on the same nodes.
type turn struct {
	*migration
	peers []*node
	// deadline is set once clients are held up.
	deadline time.Time
}

// await gives the answers of obstacle until that has none.
func (t turn) await(ctx context.Context, obstacle func() string) error {
	for {
		if err := t.look(ctx); err != nil {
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
	}
}

// drain waits until each node has what the others have committed so far, and as much as they have of the fenced nodes.
func (t turn) drain(ctx context.Context) error {
	nodes := append([]*node{t.origin}, t.peers...)
	ends := make([]topology.LSN, len(nodes))
	err := parallel.Each(nodes, func(i int, n *node) error {
		return n.ask(ctx, &ends[i], "SELECT to_jsonb(healer_ddl.send_passes())")
	})
	if err != nil {
		return errAgain
	}
	var last topology.LSN
	return t.await(ctx, func() string {
		for i, from := range nodes {
			for _, to := range nodes {
				link := t.link(from.name, to.name)
				progress := to.state.Progress[link]
				if from == to || progress > ends[i] {
					continue
				}
				word := "link"
				if progress != last || slices.Contains(to.state.Working, link) {
					word = "busy"
				}
				last = progress
				return fmt.Sprint(word, " ", from.name, " ", to.name)
			}
		}
		return t.gap()
	})
}

func (t turn) gap() string {
	for lost := range t.Servers {
		progress := func(n *node) topology.LSN { return n.state.Progress[t.link(lost, n.name)] }
		differs := func(n *node) bool { return n.fences(lost) && progress(n) != progress(t.origin) }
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
			n.keeper = start(ctx, &t.calls, n.server, "SELECT healer_ddl.keep_gates($1, $2, $3)",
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
				g.call = start(ctx, &t.calls, n.server, "SELECT to_jsonb(healer_ddl.close_gate($1, $2, $3))",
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

// seal tells the gatekeepers that the rows have arrived, and checks that no gate has opened since the drain began.
func (t turn) seal(ctx context.Context) error {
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
