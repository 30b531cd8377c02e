package role_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/primary/role"
	"healer/internal/rules/term"
	"healer/topology"
)

// store is a file of an agent, with the first commits of a provider's log as they were when it received them.
type store struct {
	term.Store
	commits []*commit
	// starts is that of the provider's server when the receiver connected.
	starts int64
}

// receiving returns the store whose receiver is connected to that provider; nil if there is none.
func (n *node) receiving(from *node) *store {
	if n.agent == nil || !from.up {
		return nil
	}
	if s := n.receivers[from.index]; s != nil && s.starts == from.starts {
		return s
	}
	return nil
}

// receive takes a receiver a step further, and reports whether it goes on.
func (w *world) receive(n *node, a *action) bool {
	from := w.node(a.Links[0].Subscription.Provider)
	sub := &n.from[from.index]
	if a.goal == nil && n.up && n.reaches(from) && !sub.fenced && !n.diskFull {
		w.trace(n, "begins a store of", from.name)
		s := &store{Store: term.Store{Provider: from.name, Sender: uint32(w.now), ID: fmt.Sprint(w.now)}, starts: from.starts}
		a.goal, n.receivers[from.index] = []int{}, s
		mark := s.Name("")
		sub.stores, n.disk.stores[mark] = append(sub.stores, mark), s
	}
	s := n.receiving(from)
	if s == nil || !n.up || n.diskFull || w.chance(5) && (sub.fenced || !slices.Contains(sub.stores, s.Name(""))) {
		return false
	}
	if n.reaches(from) && !sub.unreceived && !w.chance(4) {
		s.commits = append(s.commits, from.log[len(s.commits):]...)
	}
	return true
}

// endReceiver removes the mark of a store that the node has applied.
func (w *world) endReceiver(n, from *node) {
	if s := n.receivers[from.index]; s != nil && n.up && !w.glitch() {
		if sub := &n.from[w.node(s.Provider).index]; sub.progress >= len(s.commits) {
			sub.unmark(s.Name(""))
		}
	}
	n.receivers[from.index] = nil
}

func (s *subscription) unmark(marks ...string) {
	s.stores = slices.DeleteFunc(slices.Clone(s.stores), func(m string) bool { return slices.Contains(marks, m) })
}

func (w *world) applyStored(n *node, a *action) {
	sub := &n.from[w.node(a.Links[0].Subscription.Provider).index]
	for _, mark := range sub.stores {
		s := n.disk.stores[mark]
		if s == nil || !sub.fenced || n.refuses {
			a.result.Err = topology.Faultf(topology.Permanent, "store_failed", "the store is lost, or the node refuses it")
			continue
		}
		w.trace(n, "applies its store of", s.Provider)
		for ; sub.progress < len(s.commits); sub.progress++ {
			n.apply(s.commits[sub.progress])
		}
		sub.unmark(mark)
	}
}

// applying reports whether a subscription counts as busy because of its stores.
func (w *world) applying(n, from *node) bool {
	sub := n.from[from.index]
	return sub.fenced && len(sub.stores) > 0 && (w.now-sub.fencedAt < 3*second ||
		n.agent != nil && slices.ContainsFunc(n.running, func(a *action) bool { return a.Kind == role.ApplyStored }))
}

// retirementWaits reports whether the node has yet to apply what its stores of the primary can have.
func (w *world) retirementWaits(primary *node, a *action) bool {
	l := &a.Links[0]
	if a.goal == nil {
		a.goal = []int{len(primary.log)}
		if s := w.node(l.Node).receiving(primary); s != nil && slices.Contains(l.Subscription.Stores, s.Name("")) {
			l.Subscription.Stores = nil
		}
	}
	return l.Subscription.Provider == primary.name && w.node(l.Node).from[primary.index].confirmed < a.goal[0]
}

func (w *world) removeStores(n *node) {
	maps.DeleteFunc(n.disk.stores, func(mark string, s *store) bool {
		return !slices.Contains(n.from[w.node(s.Provider).index].stores, mark)
	})
}

// hasStored reports whether a commit is in one of the agent's stores, and the server knows of that.
func (n *node) hasStored(c *commit) bool {
	for _, sub := range n.from {
		for _, mark := range sub.stores {
			if s := n.disk.stores[mark]; s != nil && len(s.commits) >= c.lsn && s.commits[c.lsn-1] == c {
				return true
			}
		}
	}
	return false
}

// holdWorkers lets commits be acknowledged that no node applies.
func (w *world) holdWorkers(primary *node) {
	for _, n := range w.nodes {
		n.from[primary.index].starved = true
	}
}

// onlyStored lets n1 acknowledge commits that are in no other server.
func (w *world) onlyStored(n1 *node) {
	w.holdWorkers(n1)
	w.pass(second)
	w.expect("commits wait for no apply worker", w.writes(5*second))
}

func readerBlocks(w *world, n1, _, n3 *node) {
	n3.reader = true
	w.pass(3 * second)
	w.expect("the reader is left alone", n3.reader)
	n1.lose()
	w.movesFrom(n1)
}

// lostStore reports whether the server has a mark for a store that its agent lacks.
func (n *node) lostStore() bool {
	return slices.ContainsFunc(n.from, func(sub subscription) bool {
		return slices.ContainsFunc(sub.stores, func(mark string) bool { return n.disk.stores[mark] == nil })
	})
}

var storeScripts = []script{
	{"commits that no node has applied survive the primary", storing, func(w *world, n1, n2, n3 *node) {
		w.onlyStored(n1)
		n1.lose()
		w.movesFrom(n1)
		w.expect("only the new store is left", w.within(7*second, func() bool { return len(n2.disk.stores)+len(n3.disk.stores) == 1 }))
	}},
	{"a backup on one follower keeps no successor away", storing, readerBlocks},
	{"nor does it without stores", strict, readerBlocks},
	{"a lost store is not taken for an empty one", storing, func(w *world, n1, n2, n3 *node) {
		n3.diskFull = true
		w.onlyStored(n1)
		n1.lose()
		w.forget(n2)
		w.expect("nobody serves", !w.writes(15*second) && strings.Contains(n3.answer.Why, "the agent of n2 must apply the commits that it has stored"))
		w.mend()
		w.expect("the old primary brings the commits", w.writes(20*second))
	}},
	{"agents that have all lost their stores wait for the old primary", storing, func(w *world, n1, n2, n3 *node) {
		w.onlyStored(n1)
		n1.lose()
		w.forget(n2)
		w.forget(n3)
		w.expect("nobody serves", !w.writes(15*second))
		w.mend()
		w.expect("the old primary brings the commits", w.writes(20*second))
	}},
	{"a dead agent keeps no successor away once its node has caught up", storing, func(w *world, n1, _, n3 *node) {
		n3.agent = nil
		w.pass(3 * second)
		n1.crash()
		w.movesFrom(n1)
	}},
	{"a forced node gives up nothing that it has stored", storing, func(w *world, n1, n2, n3 *node) {
		n3.crash()
		w.onlyStored(n1)
		n1.crash()
		w.orders.QuorumWaived, w.slow = true, role.ApplyStored
		w.pass(second)
		w.ask(n2, role.Request{To: "n2", Force: true})
		w.promised = true
		w.expect("n2 serves", w.within(15*second, func() bool { return w.primary == n2 }))
	}},
	{"VACUUM FULL does not wait for ever", storing, func(w *world, n1, _, _ *node) {
		n1.catalogLocked = true
		w.expect("clients write again", w.writes(10*second))
	}},
}
