package planner

import (
	"slices"

	"healer/topology"
)

// Promotion is a promoted or restored node whose sequences may hand out values again that its lost rows already used.
type Promotion struct {
	Node string
	// Withheld says why agents are not allowed to advance its sequences now; empty if they are.
	Withheld string
}

// Promotions returns the promoted and restored nodes whose sequences this agent has to advance. It also
// returns, by node, the server instances that need nothing more. The caller passes that map back in the next
// call, after adding the servers that it has handled.
//
// It waits for neither a quorum nor a verdict: every moment counts, and advancing a sequence unnecessarily only skips some
// values. The node's own agent is responsible or, if that is down, the first agent by name.
func Promotions(w World, done map[string]Settled) (due []Promotion, now map[string]Settled) {
	now = map[string]Settled{}
	for _, n := range w.Observation.Nodes {
		was := done[n.Name]
		now[n.Name] = was
		if !n.Reachable || n.InRecovery || was.Advanced && was.Server == n.Identity {
			continue
		}
		if !w.wentBack(n, was.Server) {
			now[n.Name] = Settled{Server: n.Identity}
			continue
		}
		if w.Self == n.Name || !slices.Contains(w.Agents, n.Name) && len(w.Agents) > 0 && slices.Min(w.Agents) == w.Self {
			due = append(due, Promotion{n.Name, w.Orders.withheld(n.Name)})
		} else if w.Alive(n.Name) && !w.Fenced(n.Name) && slices.Contains(w.Agents, n.Name) {
			now[n.Name] = Settled{Server: n.Identity} // its own agent has seen it
		}
	}
	return due, now
}

// Settled identifies a node's last server instance on which the sequences are known not to need advancing: either the server was
// not promoted or restored, or an agent has taken care of them. It keeps Promotions from returning the same instance again.
type Settled struct {
	Server topology.Identity
	// Advanced is set if this agent has advanced the sequences on that server.
	Advanced bool
}

// wentBack reports whether the node is an earlier state of the same server. A different server does not count, because its
// rebuild sets its sequences.
func (w World) wentBack(n topology.NodeState, was topology.Identity) bool {
	before, barred := []topology.Identity{was}, false
	for _, peer := range w.Observation.Nodes {
		if f, ok := peer.FenceOf(n.Name); ok {
			before = append(before, f.Identity)
		}
		bar, _ := peer.BarOf(n.Name)
		if bar.Reason == topology.BarRebuild {
			return false
		}
		barred = barred || bar.Reason == string(BehindWatermark)
	}
	before = slices.DeleteFunc(before, func(id topology.Identity) bool { return !id.Known() })
	if slices.ContainsFunc(before, func(id topology.Identity) bool { return id.SystemID != n.Identity.SystemID }) {
		return false
	}
	if r := HistoryDiverged(n.Name, w.Observation, w.Memory[n.Name]); r != nil {
		return r.Reason != IdentityChanged
	}
	return barred || slices.ContainsFunc(before, func(id topology.Identity) bool { return id.Timeline != n.Identity.Timeline })
}

// withheld says why agents may not change the node by themselves; empty if they may.
func (o Orders) withheld(node string) string {
	switch {
	case o.Policy.Mode != ModeAuto:
		return "`mode` is not set to auto"
	case slices.Contains(o.Paused, "") || slices.Contains(o.Paused, node):
		return "Healer is paused"
	case slices.Contains(o.Policy.Maintenance, node):
		return "it is under maintenance"
	}
	return ""
}
