package role_test

import (
	"slices"

	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// healer is a model of the plans that run beside the role: the recovery, the rejoin and the comparison. It does in one step what
// each of them promises in docs/internals/protocol.md, on the nodes that the acting agent reaches.
type healer struct {
	*world
	agent *node
	up    []*node
	marks topology.Observation
}

// acting returns the node whose agent runs the plans; nil if there is none.
func (w *world) acting() *node {
	for _, n := range w.nodes {
		if n.awake() && w.hasMajority(n) {
			return n
		}
	}
	return nil
}

// takesLonger reports whether a plan that takes about that many ticks in a rough world is still running.
func (w *world) takesLonger(ticks int) bool { return w.rough && ticks > 0 && !w.chance(ticks/2) }

func (w *world) heal() {
	acting := w.acting()
	if acting == nil || w.orders.Policy.Mode != planner.ModeAuto || !w.chance(2) {
		return
	}
	h := healer{world: w, agent: acting, marks: topology.Observation{Nodes: make([]topology.NodeState, 1)}}
	for _, n := range w.nodes {
		switch {
		case h.agent.reaches(n):
			h.up = append(h.up, n)
			h.marks.Nodes[0].Owed = append(h.marks.Nodes[0].Owed, n.marks...)
			h.marks.Nodes[0].Bars = append(h.marks.Nodes[0].Bars, n.bars...)
		case w.stateOf(n, h.agent) != planner.StateFailed:
			return
		}
	}
	answering := len(h.up)
	h.up = slices.DeleteFunc(h.up, func(n *node) bool { return h.marks.Rebuilding(n.name) })
	if 2*answering < len(w.nodes) || slices.ContainsFunc(w.nodes, h.awaitsStores) {
		return
	}
	if slices.Contains(w.orders.Paused, "") {
		for _, n := range w.nodes {
			if h.fenced(n) && !w.orders.For(n.name, h.agent.in.World.Observation).Paused {
				h.replayGap(n)
			}
		}
		return
	}
	for _, plan := range []func(*node) bool{h.fence, h.replayGap, h.rejoin, h.compare} {
		if slices.ContainsFunc(w.nodes, plan) {
			return
		}
	}
}

func (h healer) fenced(n *node) bool {
	return slices.ContainsFunc(h.up, func(reader *node) bool { return reader.from[n.index].fenced })
}

func (h healer) awaitsStores(origin *node) bool {
	return slices.ContainsFunc(h.up, func(n *node) bool { return h.applying(n, origin) })
}

func (h healer) fence(lost *node) (acted bool) {
	for _, n := range h.up {
		if sub := &n.from[lost.index]; !h.agent.reaches(lost) && !sub.fenced {
			h.trace(n, "is fenced by the recovery of", lost.name)
			sub.fenced, sub.held, acted = true, false, true
		}
	}
	return acted
}

// watermark returns how much of a node's log counts, and a node that has it. What a node with marks has received of a deposed
// primary does not count, if there is another. The real recovery is less strict: see the limits of a tail in docs/internals/protocol.md.
func (h healer) watermark(origin *node) (lsn int, source *node) {
	for _, strict := range []bool{term.WasDeposed(h.marks, origin.name), false} {
		for _, n := range h.up {
			if progress := n.from[origin.index].progress; n != origin && progress >= lsn && (!strict || !term.Unverified(h.marks, n.name)) {
				lsn, source = progress, n
			}
		}
		if source != nil {
			break
		}
	}
	return lsn, source
}

// replayGap reads the source's WAL, which lacks the changes that the source has skipped.
func (h healer) replayGap(origin *node) (acted bool) {
	lsn, source := h.watermark(origin)
	for _, n := range h.up {
		for sub := &n.from[origin.index]; sub.fenced && source.from[origin.index].fenced && sub.progress < lsn; sub.progress++ {
			if sub.progress < source.from[origin.index].copied { // the source has no recovery slot for it
				break
			}
			if !n.applies() {
				return true // no other plan runs before this one has ended
			}
			if c := origin.log[sub.progress]; c.appliedOn&(1<<source.index) != 0 {
				n.apply(c)
			}
			h.trace(n, "gets a commit of "+origin.name+" from", source.name)
			acted = true
		}
	}
	return acted
}

// source returns the node whose rows count; nil if there is none.
func (h healer) source() *node {
	var unfenced []string
	for _, n := range h.up {
		if !h.fenced(n) {
			unfenced = append(unfenced, n.name)
		}
	}
	if name := term.Source(h.marks, unfenced, "", h.policy.OneWriter); name != "" {
		return h.node(name)
	}
	return nil
}

// caughtUp reports whether the nodes have applied what the nodes in the mesh have written.
func (h healer) caughtUp(nodes ...*node) bool {
	for _, from := range h.up {
		for _, to := range nodes {
			if to != from && !h.fenced(from) && to.from[from.index].progress < len(from.log) {
				return false
			}
		}
	}
	return true
}

// restore gives a node the source's rows, once both have caught up, and the source has all that the node has.
func (h healer) restore(n *node) bool {
	source := h.source()
	if source == nil || !h.caughtUp(n, source) {
		return false
	}
	for _, origin := range h.nodes {
		counts := origin != n && origin != source && !h.undecided(origin)
		if counts && n.from[origin.index].progress > source.from[origin.index].progress {
			return false
		}
	}
	h.trace(n, "gets the rows of", source.name)
	n.head = source.head
	return true
}

func (h healer) mayReturn(n *node) bool {
	_, barred := h.marks.Nodes[0].BarOf(n.name)
	return h.agent.reaches(n) && !barred
}

// undecided reports whether a node was deposed after the last decision about its tail.
func (h healer) undecided(n *node) bool {
	return slices.ContainsFunc(h.marks.Nodes[0].OwedTo(n.name), func(o topology.Owed) bool {
		d, deposed := term.ParseDeposed(o)
		return deposed && n.decided <= int(d.End)
	})
}

func (h healer) rejoin(n *node) bool {
	if !h.mayReturn(n) || !h.fenced(n) || h.takesLonger(h.rejoinTicks) {
		return false
	}
	if h.undecided(n) {
		if h.policy.OneWriter && n.reload(!n.readOnly, func() { n.readOnly = true }) != nil || !h.restore(n) {
			return false
		}
		h.endSessions(n)
		lsn, _ := h.watermark(n)
		for i := lsn; i < len(n.log); i++ {
			n.log[i] = &commit{} // the tail is skipped
		}
		n.log = append(n.log, &commit{})
		n.decided = len(n.log)
	}
	h.trace(n, "rejoins", "")
	for _, reader := range h.up {
		sub := &reader.from[n.index]
		for ; sub.fenced && sub.progress < n.decided; sub.progress++ {
			reader.apply(n.log[sub.progress])
		}
		sub.fenced = false
	}
	return true
}

// compare repairs the other nodes too, because all take part in the comparison.
func (h healer) compare(n *node) bool {
	if !h.mayReturn(n) || h.fenced(n) || !term.Unverified(h.marks, n.name) {
		return false
	}
	partner := func(other *node) bool { return other != n && !h.fenced(other) }
	if !slices.ContainsFunc(h.up, partner) || h.takesLonger(h.compareTicks) || !h.restore(n) {
		return false
	}
	for _, other := range h.up {
		if other.head != n.head && !h.fenced(other) && !h.restore(other) {
			return false
		}
	}
	for _, on := range h.up {
		on.marks = slices.DeleteFunc(on.marks, func(o topology.Owed) bool { return o.Node == n.name })
	}
	return true
}
