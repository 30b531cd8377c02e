// Package partial has the rules for filling a node from a part of the mesh. It is pure.
//
// If a node is lost while another is rebuilt, the rebuild begins again among the rest, whose commits may need the
// rebuilt node to confirm them. The lost node is then left out: it has no slot on the rebuilt one, so only a
// readmission brings it back. Until then it still has its marks of the unfinished rebuild, which are void.
package partial

import (
	"slices"

	"healer/internal/rules/term"
	"healer/topology"
)

// LeftOut is the reason of the bar of a node that a rebuild has left out. To every release it asks for a readmission.
const LeftOut = "rejoin_slot_missing"

// Among returns the mesh that the given nodes form, as if there were no others.
func Among(obs topology.Observation, nodes []string) topology.Observation {
	outside := func(node string) bool { return node != "" && !slices.Contains(nodes, node) }
	part := topology.Observation{Cluster: obs.Cluster}
	for _, n := range obs.Nodes {
		if outside(n.Name) {
			continue
		}
		n.Subscriptions = without(n.Subscriptions, func(s topology.Subscription) bool { return outside(s.Provider) })
		n.Slots = without(n.Slots, func(s topology.Slot) bool { return outside(s.To) })
		n.Fences = without(n.Fences, func(f topology.Fence) bool { return outside(f.Origin) })
		n.Gaps = without(n.Gaps, func(g topology.GapMark) bool { return outside(g.Origin) })
		n.Bars = without(n.Bars, func(b topology.Bar) bool { return outside(b.Node) })
		n.Owed = without(n.Owed, func(o topology.Owed) bool { return outside(o.Node) })
		part.Nodes = append(part.Nodes, n)
	}
	return part
}

func without[T any](all []T, unwanted func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), unwanted)
}

// Final returns how much of a lost node's WAL the peers have applied, if that is the same on all and cannot change.
func Final(obs topology.Observation, lost string, peers []string) (progress topology.LSN, final bool) {
	for i, name := range peers {
		n, _ := obs.Node(name)
		sub, reads := n.From(lost)
		_, fenced := n.FenceOf(lost)
		_, gap := n.GapOf(lost)
		stopped := reads && fenced && !sub.Enabled && sub.Worker != topology.WorkerBusy
		if !stopped || gap || len(sub.Stores) > 0 || i > 0 && sub.Progress != progress {
			return 0, false
		}
		progress = sub.Progress
	}
	return progress, len(peers) > 0
}

// WasLeftOut reports whether a rebuild has ended without the node, which has not been readmitted since.
func WasLeftOut(obs topology.Observation, node string) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Bars, func(b topology.Bar) bool { return b.Node == node && b.Reason == LeftOut })
	})
}

// HideVoidMarks removes from the observation what a node that was left out still says about that rebuild.
func HideVoidMarks(obs topology.Observation) {
	for i := range obs.Nodes {
		if n := &obs.Nodes[i]; WasLeftOut(obs, n.Name) {
			n.Fences = nil
			n.Bars = without(n.Bars, func(b topology.Bar) bool {
				return b.Reason == topology.BarRebuild || b.Reason == term.CannotFollow
			})
		}
	}
}
