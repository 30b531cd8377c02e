package role_test

import (
	"slices"

	"healer/internal/primary/term"
	"healer/planner"
	"healer/topology"
)

// healer is a model of the plans that run beside the role: the recovery, the rejoin and the comparison. It does in one step what
// each of them promises in docs/protocol.md, on the nodes that the acting agent reaches.
type healer struct {
	*world
	agent *node
	up    []*node
	marks topology.Observation
}

func (w *world) heal() {
	acting := slices.IndexFunc(w.nodes, func(n *node) bool { return n.awake() && w.hasMajority(n) })
	if acting < 0 || w.orders.Policy.Mode != planner.ModeAuto || !w.chance(2) {
		return
	}
	h := healer{world: w, agent: w.nodes[acting], marks: topology.Observation{Nodes: make([]topology.NodeState, 1)}}
	for _, n := range w.nodes {
		switch {
		case h.agent.reaches(n):
			h.up = append(h.up, n)
			h.marks.Nodes[0].Owed = append(h.marks.Nodes[0].Owed, n.marks...)
		case w.stateOf(n, h.agent) != planner.StateFailed:
			return
		}
	}
	if 2*len(h.up) < len(w.nodes) || slices.ContainsFunc(w.nodes, h.awaitsStores) {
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
// primary does not count, if there is another. The real recovery is less strict: see the limits of a tail in docs/protocol.md.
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
			if c := origin.log[sub.progress]; c.appliedOn&(1<<source.index) != 0 {
				n.apply(c)
			}
			h.trace(n, "gets a commit of "+origin.name+" from", source.name)
			acted = true
		}
	}
	return acted
}

// source returns the node whose rows count; nil if all were deposed.
func (h healer) source() *node {
	for _, unfit := range []func(topology.Observation, string) bool{term.Unverified, term.WasDeposed} {
		for _, n := range h.up {
			if !unfit(h.marks, n.name) && !h.fenced(n) {
				return n
			}
		}
	}
	return nil
}

// restore gives a node the source's rows, once both have applied what the nodes in the mesh have written.
func (h healer) restore(n *node) bool {
	source := h.source()
	for _, from := range h.up {
		for _, to := range []*node{n, source} {
			if to == nil || to != from && !h.fenced(from) && to.from[from.index].progress < len(from.log) {
				return false
			}
		}
	}
	h.trace(n, "gets the rows of", source.name)
	n.head = source.head
	return true
}

func (h healer) rejoin(n *node) bool {
	if !h.agent.reaches(n) || !h.fenced(n) {
		return false
	}
	if term.WasDeposed(h.marks, n.name) {
		if h.policy.OneWriter && n.reload(!n.readOnly, func() { n.readOnly = true }) != nil || !h.restore(n) {
			return false
		}
		h.endSessions(n)
		lsn, _ := h.watermark(n)
		for i := lsn; i < len(n.log); i++ {
			n.log[i] = &commit{} // the tail is skipped
		}
	}
	h.trace(n, "rejoins", "")
	for _, reader := range h.up {
		reader.from[n.index].fenced = false
	}
	return true
}

// compare repairs the other nodes too, because all take part in the comparison.
func (h healer) compare(n *node) bool {
	if !h.agent.reaches(n) || h.fenced(n) || !term.Unverified(h.marks, n.name) || !h.restore(n) {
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
