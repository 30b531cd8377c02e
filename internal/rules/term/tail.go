package term

import (
	"slices"

	"healer/topology"
)

// HasTail reports whether the node n has applied transactions that a deposed primary committed after its term, and returns the LSN at
// which that term ends. It happens to a node that could not be fenced off when the successor took over. Clients have gone on without
// those transactions, so no other node may get them from n.
func HasTail(nodes []topology.NodeState, n topology.NodeState, deposed string) (end topology.LSN, has bool) {
	obs := topology.Observation{Nodes: nodes}
	if !Exposed(obs, n.Name, deposed) {
		return 0, false
	}
	for _, other := range nodes {
		for _, o := range other.OwedTo(deposed) {
			d, _ := ParseDeposed(o)
			end = max(end, d.End)
		}
		// What has begun to spread has to reach all nodes.
		gap, _ := other.GapOf(deposed)
		end = max(end, gap.To)
		if sub, _ := other.From(deposed); !WasBehind(obs, other.Name) {
			end = max(end, sub.Progress)
		}
	}
	sub, _ := n.From(deposed)
	return end, sub.Progress > end
}

// Exposed reports whether the node is marked as behind while a successor has gone on without the tail of a deposed primary.
func Exposed(obs topology.Observation, node, deposed string) bool {
	return WasBehind(obs, node) && WasDeposed(obs, deposed) && succeeded(obs, deposed)
}

// succeeded reports whether the servers name only other nodes as the latest primary. A Deposed mark alone may be from a successor
// that never served.
func succeeded(obs topology.Observation, node string) bool {
	latest := Latest(obs)
	return len(latest) > 0 && !slices.Contains(latest, node)
}

// Overwritten reports whether all rows of the node are going to be compared with a primary's, which win.
func Overwritten(obs topology.Observation, node string) bool {
	return WasBehind(obs, node) && slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Rows == "" })
	})
}
