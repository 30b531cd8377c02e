package planner

import (
	"cmp"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/topology"
)

// Check is a request to check a restarted server for lost transactions, which yields a topology.Proof. LSNs alone cannot show
// such a loss: the server's new WAL reuses the LSNs of the lost transactions, and its apply workers resume after what it had
// confirmed before the restart.
type Check struct {
	Node string
	// Of is the current server instance. Timeline is the timeline on which the node was last part of the mesh.
	Of       topology.Identity
	Timeline uint32
	// Seen is the last known end of its WAL on that timeline; it may be zero.
	Seen topology.LogEnd
}

// Promoted reports whether the server has left its timeline since.
func (c Check) Promoted() bool { return c.Timeline != c.Of.Timeline }

// CheckOf returns the check that a node needs, or false if its current server instance is known to be intact or cannot be
// checked. A server about which nothing is known is assumed to come from timeline 1.
func CheckOf(node string, obs topology.Observation, m topology.Memory) (Check, bool) {
	server, _ := obs.Node(node)
	if !server.Reachable || server.InRecovery || !server.Identity.Known() || server.Proven == server.Identity || obs.Rebuilding(node) {
		return Check{}, false
	}
	was := m.Identity
	for _, n := range obs.Nodes {
		if fence, _ := n.FenceOf(node); fence.Identity.Known() && (!was.Known() || fence.Identity.Timeline != server.Identity.Timeline) {
			was = fence.Identity
		}
	}
	if was == server.Identity || was.Known() && was.SystemID != server.Identity.SystemID {
		return Check{}, false
	}
	c := Check{Node: node, Of: server.Identity, Timeline: cmp.Or(max(was.Timeline, server.Proven.Timeline), 1)}
	if m.End.Identity.Timeline == c.Timeline {
		c.Seen = m.End
	}
	return c, true
}

// proofOf returns the result of the check of the current server instance. It is zero if there is none, or if the node's server
// has since got a record (a mark) that it passed.
func proofOf(server topology.NodeState, m topology.Memory) topology.Proof {
	if !server.Identity.Known() || m.Proof.Of != server.Identity || server.Proven == server.Identity {
		return topology.Proof{}
	}
	return m.Proof
}

// checkPromoted refuses a promoted server that has failed its check, or that lacks the slot of an enabled subscription.
func checkPromoted(server topology.NodeState, obs topology.Observation, m topology.Memory) *Refusal {
	proof := proofOf(server, m)
	if !proof.Promoted {
		return nil
	}
	if proof.Lacks != "" {
		return refuse(TimelineForked, server.Name, Reunite(server), "%s was promoted to timeline %d, and %s", server.Name, server.Identity.Timeline, proof.Lacks)
	}
	for _, r := range readersOf(server.Name, obs) {
		if refusal := promotedWithout(server, r); refusal != nil && r.sub.Enabled {
			return refusal
		}
	}
	return nil
}

// check returns the check that this agent needs for a node. An agent that has just started trusts the nodes as they are, unless
// a mark shows that something has happened.
func (w World) check(node string) (Check, bool) {
	server, _ := w.Observation.Node(node)
	m := w.Memory[node]
	c, needed := CheckOf(node, w.Observation, m)
	named := slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		fence, _ := n.FenceOf(node)
		return fence.Identity.Known()
	})
	return c, needed && (m.Identity.Known() || named || server.Proven.Known() && c.Promoted())
}

// unchecked reports whether the node must wait for its check before it takes part in the mesh.
func (w World) unchecked(node string) bool {
	c, needed := w.check(node)
	return needed && w.Memory[node].Proof.Of != c.Of
}

// Unproven reports whether the check of the node's current server instance is incomplete. A promoted node may take part once it
// has been compared with the reachable nodes, but is proven only after a comparison with all nodes.
func (w World) Unproven(node string) bool {
	c, needed := w.check(node)
	return needed && (w.unchecked(node) || c.Promoted() && len(w.Memory[node].Proof.Unasked) > 0)
}

// Doubt returns the problem to show in the status for a promoted node that is not yet proven to have all its transactions. It
// returns false for any other node.
func (w World) Doubt(node string) (topology.Finding, bool) {
	c, _ := w.check(node)
	out := codes.New(topology.FindingUnproven).
		Findingf("the node was promoted, and is being checked for lost transactions")
	if away := strings.Join(w.Memory[node].Proof.Unasked, " and "); !w.unchecked(node) {
		out.Detail = "the node was promoted, and cannot be checked for lost transactions until Healer can reach " + away
		out.Remedy = "start " + away + ", or drop a node that is gone permanently: healer node drop NODE --dry-run"
	}
	return out, c.Promoted() && w.Unproven(node)
}

// checks returns the restarted or promoted servers that must now be checked for lost transactions, as one Check each. A server is
// checked once after it has started. A promoted one is checked again when a peer that was unreachable during its last check
// answers again, or when it no longer subscribes to that peer.
func (w World) checks() (out []Check) {
	for _, server := range w.Observation.Nodes {
		back := slices.ContainsFunc(w.Memory[server.Name].Proof.Unasked, func(peer string) bool {
			n, _ := w.Observation.Node(peer)
			_, reads := server.From(peer)
			return n.Reachable && !n.InRecovery || !reads
		})
		if c, _ := w.check(server.Name); w.Unproven(server.Name) && !w.Replaced(server.Name) && (w.unchecked(server.Name) || back) {
			out = append(out, c)
		}
	}
	return out
}

// proven returns the promoted nodes that have passed their check and are part of the mesh. They get a mark, for agents that
// start after the evidence is gone.
func (w World) proven() (out []string) {
	for _, server := range w.Observation.Nodes {
		proof := proofOf(server, w.Memory[server.Name])
		pol := w.Orders.For(server.Name, w.Observation)
		if proof.Promoted && len(proof.Unasked) == 0 && !w.Fenced(server.Name) && !w.Replaced(server.Name) && pol.Mode != ModeObserve && !pol.Paused {
			out = append(out, server.Name)
		}
	}
	return out
}
