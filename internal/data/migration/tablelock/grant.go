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
	"healer/postgres"
	"healer/topology"
)

// firstTurn is how long clients are held up at first for a lock that is not granted. Then they go on for a moment,
// which also ends a deadlock that no single server sees. Each further turn is twice as long.
const firstTurn = 2 * time.Second

// perGate is added to a turn for the login of each gate.
const perGate = 200 * time.Millisecond

// closesWithin is the least that a gate takes to close.
const closesWithin = 10 * time.Millisecond

// drainedFor is for how long after a granted request the next one takes it that no link is far behind.
const drainedFor = time.Second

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
	if requested[0].Turn {
		return m.grantTurn(ctx)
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
	m.steers = true
	for turn := firstTurn; ; {
		began := time.Now()
		if err := m.takeTurn(ctx, tables, turn); !errors.Is(err, errAgain) {
			return err
		}
		m.drained = time.Time{}
		m.open(func(g *gate) bool { return g.Request == m.request })
		if time.Since(began) > turn {
			turn *= 2
		}
		if err := m.rest(ctx); err != nil {
			return err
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
	if time.Since(m.drained) > drainedFor {
		if err := t.drain(ctx); err != nil {
			return err
		}
	}
	if t.leavesOut() {
		return errAgain
	}
	gated := fitting(tables, m.room)
	t.deadline = time.Now().Add(limit + time.Duration(len(gated))*perGate)
	t.close(ctx, gated)
	if err := postgres.Pause(ctx, closesWithin); err != nil {
		return err
	}
	if err := t.await(ctx, func() string { return t.close(ctx, gated) }); err != nil {
		return err
	}
	if err := t.drain(ctx); err != nil {
		return err
	}
	if err := t.seal(ctx); err != nil {
		return err
	}
	m.drained = time.Now()
	m.room -= len(gated)
	m.say("held")
	if m.build != nil {
		m.say(fmt.Sprint("held ", m.build.PID)) // by that its last transaction finds this one
	}
	if len(gated) < len(tables) {
		m.say("part")
	}
	return nil
}

// link returns the replication origin under which a node applies the transactions of another; "" if there is none.
func (m *migration) link(from, to string) string { return m.subscription(from, to).Origin }

func (m *migration) subscription(from, to string) topology.Subscription {
	n, _ := m.Observation().Node(to)
	sub, _ := n.From(from)
	return sub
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

// rejoins reports whether a fenced node has just come back. Its unsent rows need not be late.
func (m *migration) rejoins(name string) bool { return m.origin.fences(name) && m.returns.recent(name) }

// gather waits for a session on each other node that is not absent.
func (m *migration) gather(ctx context.Context) (peers []*node, _ error) {
	err := turn{migration: m}.await(ctx, func() string {
		var missing []string
		peers = nil
		for _, name := range slices.Sorted(maps.Keys(m.Servers)) {
			switch {
			case m.rejoins(name):
				return "back " + name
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
		sessions[i], err = m.servers[name].take(ctx, m.servers[name].steering)
		return err
	})
	for i, name := range names {
		if errs[i] != nil {
			m.steers = true // to learn whether it is fenced
			answer = "down " + name
			continue
		}
		m.nodes[name] = &node{session: sessions[i], name: name}
		answer = cmp.Or(answer, "slow "+name)
	}
	return answer
}
