package role_test

import (
	"slices"
	"strings"
	"testing"

	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

var (
	writers        = setup{3, false, true, planner.ModeAuto, false}
	storingWriters = setup{3, false, true, planner.ModeAuto, true}
)

// settleTenant replaces the clients of the primary by a tenant, who stays on a node until that has failed.
func (w *world) settleTenant(home *node) {
	w.clientsIdle = true
	w.pass(2 * second)
	w.balanced.session = false
	w.tenant, w.balanced = true, home
	w.clientsIdle = false
	memory := map[string]topology.Memory{}
	for i, name := range w.names {
		peers := slices.Delete(slices.Clone(w.names), i, i+1)
		memory[name] = topology.Memory{Quorum: topology.Quorum{Needed: len(w.nodes) / 2, Members: peers}}
	}
	for _, n := range w.nodes {
		n.in.World.Memory = memory
	}
	w.expect("the tenant writes", w.tenantWrites(5*second))
}

func (n *node) isWritable() bool {
	return n.awake() && n.answer.WhyNotWritable(n.in.World.Lost()) == ""
}

// moveTenant takes the first node that is writable although its agent knows of the failure.
func (w *world) moveTenant() {
	for _, n := range w.nodes {
		if n.isWritable() && slices.Contains(n.in.World.Lost(), w.balanced.name) {
			w.trace(n, "GETS THE TENANT", "")
			w.expect(n.name+" shows all that the tenant was told", !w.promised || n.head.includes(w.acknowledged))
			w.balanced.session = false
			w.balanced = n
		}
	}
}

func (w *world) tenantWrites(ticks int) bool {
	since := w.now
	return w.within(ticks, func() bool { return w.acknowledgedAt > since })
}

// awaitsEarlier reports whether a commit's record makes the node's apply worker wait for another link.
func (w *world) awaitsEarlier(n *node, c *commit) bool {
	if !w.tenant || c.parent == nil || c.parent.origin == n.index {
		return false
	}
	return n.from[c.parent.origin].progress < c.parent.lsn
}

func (w *world) staysClosed(n *node, ticks int) bool { return !w.within(ticks, n.isWritable) }

var writerScripts = []script{
	{"a tenant does not move to a laggard", writers, func(w *world, n1, n2, n3 *node) {
		w.settleTenant(n3)
		n1.reader = true
		w.pass(2 * second)
		n3.lose()
		w.expect("it moves to n2", w.within(5*second, func() bool { return w.balanced == n2 }))
		w.expect("n1 stays closed", w.staysClosed(n1, 70*second))
		n1.reader = false
		w.expect("until it has caught up", w.within(5*second, n1.isWritable) && w.tenantWrites(5*second))
	}},
	{"nor while its commits are only in stores, even during a pause", storingWriters, func(w *world, _, _, n3 *node) {
		w.settleTenant(n3)
		w.orders.Paused = []string{""}
		w.onlyStored(n3)
		n3.lose()
		w.expect("it goes on", w.tenantWrites(10*second))
	}},
	{"nor to a node that lags behind a writer that is back", writers, func(w *world, n1, n2, n3 *node) {
		w.settleTenant(n3)
		n1.reader = true
		w.pass(2 * second)
		n3.crash()
		w.within(5*second, func() bool { return w.balanced == n2 })
		w.startServer(n3)
		w.expect("n1 stays closed", w.staysClosed(n1, 5*second))
	}},
	{"a store that nobody can read does not close the cluster for long", storingWriters, func(w *world, n1, n2, n3 *node) {
		w.settleTenant(n3)
		w.quiesce()
		w.promised, n2.agent = false, nil
		n3.crash()
		w.pass(2 * second)
		w.expect("n1 waits", w.staysClosed(n1, 50*second))
		w.expect("and gives up", w.within(20*second, n1.isWritable))
	}},
	{"nor does a recovery that waits for a person, without a quorum", balanced, func(w *world, n1, n2, n3 *node) {
		w.settleTenant(n3)
		w.promised, n1.reader = false, true
		w.pass(2 * second)
		n3.lose()
		w.expect("n2 stays writable", !w.within(2*second, func() bool { return !n2.isWritable() }))
		w.expect("n1 is closed, but keeps the clients of the primary", w.staysClosed(n1, 50*second) && w.primary == n1)
		w.expect("not for ever", w.within(20*second, n1.isWritable))
	}},
	{"what a writer has not acknowledged does not come back with it", storingWriters, func(w *world, n1, _, n3 *node) {
		w.settleTenant(n3)
		w.commit(n3)
		n3.lose()
		w.expect("the tenant goes on", w.tenantWrites(10*second))
		w.pass(second)
		w.expect("n3 has a tail", term.WasDeposed(w.observe(n1), "n3"))
		w.mend()
		w.expect("it is undone", w.within(10*second, func() bool { return n3.isWritable() && n3.head.includes(w.acknowledged) }))
	}},
	{"a deadlock across servers is broken", writers, func(w *world, n1, _, _ *node) {
		n1.deadlocked = true
		w.expect("clients write again", w.writes(10*second))
	}},
	{"a node that has applied changes out of order is closed until they have arrived", writers, func(w *world, n1, _, n3 *node) {
		n3.from[0].starved = true
		n3.from[0].overtaken = []string{"mark"}
		w.pass(2 * second)
		w.expect("it is closed, and confirms nothing", w.staysClosed(n3, 10*second) && !strings.Contains(n1.setting, "n3"))
		n3.from[0].starved = false
		w.expect("then it is open", w.within(5*second, n3.isWritable) && n3.from[0].overtaken == nil)
	}},
	{"but not while its clients would move to a node that lacks their commits", writers, func(w *world, n1, _, n3 *node) {
		n1.from[2].starved = true
		n3.from[0].starved = true
		n3.from[0].overtaken = []string{"mark"}
		w.expect("it stays open", !w.within(20*second, func() bool { return !n3.isWritable() }))
		n1.from[2].starved = false
		w.expect("until they have arrived", w.within(5*second, func() bool { return !n3.isWritable() }))
	}},
	{"nor does a laggard send its clients there", balanced, func(w *world, n1, n2, n3 *node) {
		w.settleTenant(n3)
		w.promised, n1.reader = false, true
		w.pass(2 * second)
		n2.from[0].starved = true
		n3.lose()
		w.expect("n1 stays open", !w.within(20*second, func() bool { return !n1.isWritable() }))
	}},
	{"with a quorum, a survivor opens only with the commits of the other", writers, func(w *world, n1, n2, n3 *node) {
		w.settleTenant(n3)
		n2.from[0].starved = true
		n3.lose()
		w.expect("n1 opens", w.within(5*second, func() bool { return w.balanced == n1 }))
		w.expect("n2 does not", w.staysClosed(n2, 20*second))
		n2.from[0].starved = false
		w.expect("until it has caught up", w.within(5*second, n2.isWritable))
	}},
	{"no node is closed if all have applied changes out of order", writers, func(w *world, n1, _, _ *node) {
		for i, n := range w.nodes {
			n.from[(i+1)%3].starved = true
			n.from[(i+1)%3].overtaken = []string{"mark"}
		}
		w.pass(3 * second)
		w.expect("clients go on", n1.isWritable() && w.writes(5*second))
	}},
}

// loseHome loses the tenant's node while some of its links hang, and brings it back.
func (w *world) loseHome() {
	home := w.balanced
	for _, n := range w.nodes {
		n.from[home.index].starved = w.chance(2)
		n.from[home.index].unreceived = w.chance(2)
	}
	w.rough = true
	w.pass(w.rand.IntN(2 * second))
	w.trace(home, "* is lost", "")
	switch w.rand.IntN(3) {
	case 0:
		home.crash()
	case 1:
		home.stalled = true
	default:
		home.side = 1
	}
	w.expect("the tenant goes on elsewhere", w.within(20*second, func() bool { return w.balanced != home }) && w.tenantWrites(20*second))
	w.rough = false
	w.pass(3 * second)
	w.mend()
	w.pass(2 * second)
	w.expect("its node is taken back", w.within(20*second, func() bool { return home.isWritable() && home.head.includes(w.acknowledged) }))
	w.pass(2 * second)
}

// TestTenantLosesNoCommit has a tenant move to any node that is writable, as soon as its own has failed.
func TestTenantLosesNoCommit(t *testing.T) {
	t.Parallel()
	for seed := range *seeds / 20 {
		s := script{setup: setup{3 + 2*int(seed%3/2), false, true, planner.ModeAuto, seed%2 == 0}}
		s.run = func(w *world, _, _, _ *node) {
			w.settleTenant(w.anyNode())
			w.loseHome()
			w.loseHome()
		}
		var log strings.Builder
		if err := s.play(seed, "", &log); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, &log)
		}
	}
}
