package primary

import (
	"math"
	"slices"

	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// Every node must apply one primary's transactions before those of the next primary. So a new primary (the successor) creates a
// mark (a record on the servers) for each node that has not reached the end of the previous primary's transactions (its term),
// and holds that node's link: it disables the node's subscription to the successor. The mark is removed when the node is seen to
// have reached the end of the old term without having applied anything of the new one. Otherwise it is removed after the node's
// rows have been compared, so it is safe for a hold to fail or to be abandoned.

// unknownEnd is the End in the mark for an unreachable node. No replication progress ever reaches it.
const unknownEnd = topology.LSN(math.MaxUint64)

// Link is a node's subscription.
type Link struct {
	Node         string
	Subscription topology.Subscription
}

// Mark is a mark about Node that is stored on another node, On.
type Mark struct {
	On, Node string
	// Rows is the part of the mark that names the rows to compare, as in topology.Owed.
	Rows string
}

// Unfenced returns the subscriptions that could still receive transactions from those of the origins that are lost. Until these
// subscriptions are fenced (disabled by Healer), those origins' terms as the primary have no fixed end.
// An origin that is back still counts as lost while the agent's own node is fenced off from it.
func Unfenced(w planner.World, origins []string) (links []Link) {
	own, _ := w.Observation.Node(w.Self)
	for _, origin := range origins {
		o, _ := w.Observation.Node(origin)
		_, fenced := own.FenceOf(origin)
		gone := !o.Reachable && w.State(origin) != planner.StateUp
		shutOut := fenced && !w.Observation.Rebuilding(origin) && !pausedForSnapshot(w.Observation, origin)
		if !gone && !shutOut {
			continue
		}
		for _, n := range w.Observation.Nodes {
			if sub, _ := n.From(origin); (sub.Enabled || sub.Halted || sub.TakenOver()) && !n.InRecovery && !w.Observation.Rebuilding(n.Name) {
				links = append(links, Link{n.Name, sub})
			}
		}
	}
	return links
}

// EndTerms returns the marks that a new primary must create, and the links that it must hold, before it serves. w must show the
// successor with every transaction that its predecessors have sent to any survivor.
func EndTerms(w planner.World, successor string, predecessors []string) (marks []Mark, holds []Link) {
	own, _ := w.Observation.Node(successor)
	for _, old := range predecessors {
		from, _ := own.From(old)
		_, deposed := own.FenceOf(old)
		if deposed {
			marks = append(marks, deposedAt(w.Observation, old, from.Progress)...)
		}
		for _, n := range w.Observation.Nodes {
			b := term.Behind{Predecessor: old, End: from.Progress, Successor: successor, Start: own.Flushed}
			mayGetTail := deposed && !n.Reachable // its subscription to the deposed primary is still enabled
			if n.Name == successor || n.Name == old || w.Observation.Rebuilding(n.Name) || reached(w, n, b) && !mayGetTail {
				continue
			}
			marks = append(marks, behind(w, n, b)...)
			// Do not hold a fenced node's link: its rejoin would wait for the link, while the recovery that ends the hold waits
			// for the rejoin.
			sub, can := holdable(n, successor)
			if can && !w.Fenced(n.Name) && !slices.ContainsFunc(holds, func(l Link) bool { return l.Node == n.Name }) {
				holds = append(holds, Link{n.Name, sub})
			}
		}
	}
	return marks, holds
}

// Depose returns the missing marks that make a tail of what a fenced writer has not sent. There are none unless its
// quorum proves that it has acknowledged none of that, and some node has rows that can replace the tail's.
func Depose(obs topology.Observation, writer string, q topology.Quorum) []Mark {
	hasSource := false
	for _, n := range obs.Nodes {
		_, reads := n.From(writer)
		_, fenced := n.FenceOf(writer)
		if reads && !fenced {
			return nil
		}
		hasSource = hasSource || reads && !term.Unverified(obs, n.Name)
	}
	if !hasSource || !quorum.Received(q, writer, obs) {
		return nil
	}
	end, _ := furthest(obs.Nodes, writer)
	return deposedAt(obs, writer, end)
}

func deposedAt(obs topology.Observation, node string, end topology.LSN) []Mark {
	saysSo := func(o topology.Owed) bool {
		d, is := term.ParseDeposed(o)
		return is && d.End >= end
	}
	return onOthers(obs, node, func(on topology.NodeState) string {
		if slices.ContainsFunc(on.OwedTo(node), saysSo) {
			return ""
		}
		slot, _ := on.Slot(topology.SlotMesh, node, "")
		return term.Deposed{From: slot.Confirmed, End: end}.Rows()
	})
}

// Level reports whether a node has applied as much of each predecessor as the successor has.
func Level(w planner.World, node, successor string, predecessors []string) bool {
	n, _ := w.Observation.Node(node)
	own, _ := w.Observation.Node(successor)
	return n.Reachable && !slices.ContainsFunc(predecessors, func(old string) bool {
		from, _ := own.From(old)
		return old != node && !reached(w, n, term.Behind{Predecessor: old, End: from.Progress})
	})
}

// behind returns the marks for a node that has not reached the end of a primary's term. A node that stays unreachable over
// several terms is marked only once.
func behind(w planner.World, n topology.NodeState, b term.Behind) []Mark {
	if !n.Reachable {
		b.End = unknownEnd
	}
	return onOthers(w.Observation, n.Name, func(on topology.NodeState) string {
		if slices.ContainsFunc(on.OwedTo(n.Name), func(o topology.Owed) bool { was, _ := term.ParseBehind(o); return was.End == unknownEnd }) {
			return ""
		}
		slot, _ := on.Slot(topology.SlotRecovery, n.Name, "") // this slot is before every transaction of other nodes that n lacks
		b.From = slot.Confirmed
		return b.Rows()
	})
}

// onOthers returns a mark about the node for every other node that can store one, because any of them may be lost next.
func onOthers(obs topology.Observation, node string, rows func(on topology.NodeState) string) (marks []Mark) {
	for _, on := range obs.Nodes {
		if on.Name == node || !on.Reachable || on.InRecovery || obs.Rebuilding(on.Name) {
			continue
		}
		if text := rows(on); text != "" {
			marks = append(marks, Mark{On: on.Name, Node: node, Rows: text})
		}
	}
	return marks
}

// holdable returns the node's subscription to the successor, and whether it is safe to disable it briefly. It is not safe with an
// extension (Spock can lose the transaction during which its worker is stopped), after a skipped transaction (altering the
// subscription loses the evidence of the skip), or if the node has another hold (the two could wait for each other).
func holdable(n topology.NodeState, successor string) (topology.Subscription, bool) {
	sub, _ := n.From(successor)
	return sub, n.Engine == "" && !n.InRecovery && sub.Enabled && !sub.TakenOver() && !sub.Skipped && !slices.ContainsFunc(n.Subscriptions, term.Holds)
}

// reached reports whether the node has applied the predecessor's term to its end.
func reached(w planner.World, n topology.NodeState, b term.Behind) bool {
	old, _ := w.Observation.Node(b.Predecessor)
	slot, _ := old.Slot(topology.SlotMesh, n.Name, "")
	return max(appliedUpTo(w, n, b.Predecessor), slot.Confirmed) >= b.End
}

// Order describes the progress of the nodes that were behind when a new primary took over.
type Order struct {
	// Proven are the marks of the nodes that are proven to have applied the transactions of successive primaries in order.
	Proven []Mark
	// Released are the held links that can be enabled again; Held are those that must keep waiting.
	Released, Held []Link
	// Open is set if a later observation may prove more.
	Open bool
}

// JudgeOrder decides which nodes have applied the transactions of successive primaries in order. It needs two observations,
// because a node's LSNs are not read at one instant. In the first, the node must have applied all of the old primary's term. In
// the second, it must still have applied nothing of the new primary's term.
func JudgeOrder(before, now planner.World) (o Order) {
	waits := map[[2]string]bool{}
	for _, on := range now.Observation.Nodes {
		for _, owed := range on.Owed {
			b, is := term.ParseBehind(owed)
			was, _ := before.Observation.Node(owed.Node)
			n, _ := now.Observation.Node(owed.Node)
			next, reads := n.From(b.Successor)
			switch {
			case !is || !reads || b.End == unknownEnd:
			case !reached(before, was, b):
				waits[[2]string{n.Name, b.Successor}], o.Open = true, o.Open || next.Progress <= b.Start
			case next.Progress <= b.Start:
				o.Proven = append(o.Proven, Mark{On: on.Name, Node: n.Name, Rows: owed.Rows})
			}
		}
	}
	for _, n := range now.Observation.Nodes {
		was, _ := before.Observation.Node(n.Name)
		for _, sub := range n.Subscriptions {
			earlier, _ := was.From(sub.Provider)
			switch {
			case !term.Holds(sub):
			case waits[[2]string{n.Name, sub.Provider}] || !term.Holds(earlier): // the marks may have been read before those for this hold existed
				o.Held = append(o.Held, Link{n.Name, sub})
			default:
				o.Released = append(o.Released, Link{n.Name, sub})
			}
		}
	}
	return o
}

// Idle reports whether there is nothing to do, and nothing to wait for.
func (o Order) Idle() bool { return !o.Open && len(o.Proven)+len(o.Released)+len(o.Held) == 0 }

// WhyUnverified returns why a change of primary keeps the node from being writable although it is in the mesh; empty if none does.
func WhyUnverified(obs topology.Observation, node string) string {
	switch {
	case term.WasDeposed(obs, node):
		return "clients have gone on without it, and its rows have not been compared with those of the other nodes yet"
	case term.Unverified(obs, node):
		return "it was lagging when the primary changed, and has neither caught up in commit order nor had its rows compared yet"
	}
	return ""
}
