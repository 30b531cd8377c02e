package planner

import (
	"slices"

	"healer/topology"
)

// Promotion is a node that may give the sequence numbers of its lost rows again.
type Promotion struct {
	Node string
	// Withheld says why operators do not let agents advance its sequences now; empty if they do.
	Withheld string
}

// Promotions returns the promoted and restored nodes whose sequences this agent has to advance, and the servers
// that need nothing, by node. settled is what it returned before, with the servers added that were dealt with since.
//
// No quorum and no verdict is awaited: every moment counts, and a sequence that is advanced in vain only skips
// numbers. The node's own agent acts, or else the first one.
func Promotions(w World, settled map[string]Settled) (due []Promotion, now map[string]Settled) {
	now = map[string]Settled{}
	for _, n := range w.Observation.Nodes {
		was := settled[n.Name]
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

// Settled is the last life of a node's server whose sequences needed nothing more.
type Settled struct {
	Server topology.Identity
	// Advanced is set if this agent has advanced them.
	Advanced bool
}

// wentBack reports whether the node is a copy of an earlier state of itself. Another server is not: its rebuild
// sets its sequences.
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
		return "the mode is not auto"
	case slices.Contains(o.Paused, "") || slices.Contains(o.Paused, node):
		return "healing is paused"
	case slices.Contains(o.Policy.Maintenance, node):
		return "it is under maintenance"
	}
	return ""
}
