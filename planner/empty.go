package planner

import (
	"fmt"
	"slices"
	"time"

	"healer/topology"
)

// planEmptyRebuild plans the rebuild of a node that has come back with an empty database, after its rejoin was refused. It
// returns nil if agents do not rebuild the node.
//
// Invariant: agents start a rebuild only on a database that is proven to be empty, and resume one only on a
// database that they had found empty.
func (w World) planEmptyRebuild(t Trigger, refused *Refusal) (*Readmission, Reading) {
	if t.Kind != Rejoin || refused == nil || !w.Orders.Policy.Rebuild {
		return nil, ""
	}
	m, seen := memberOf(t, w.Observation), w.Seen[t.PlanID(w.Observation.Cluster)]
	since, bare := w.Notes.Bare[t.Node]
	switch {
	case WasFoundEmpty(t.Node, w.Observation):
		since = time.Time{}
	case !bare || !m.wasNativeMember() || !refused.Parted() && refused.Reason != IdentityChanged && refused.Reason != RebuildUnfinished:
		return nil, ""
	case !seen.Contents:
		return nil, ReadContents
	case !seen.Empty:
		return nil, ""
	}
	t.Kind, t.Leftover = Rebuild, fmt.Sprint(m.Identity.SystemID, m.Identity.StartedAt)
	r := &Readmission{Trigger: t}
	r.Plan, r.Refusal = w.Plan(t)
	if after := w.Orders.Policy.RebuildAfter; r.Refusal == nil && w.Now.Before(since.Add(after)) { // somebody may be about to restore it
		r.Refusal = refuse(FoundEmpty, t.Node, "no action needed; to prevent the rebuild: healer pause --node "+t.Node,
			"the database on %s is empty; agents will rebuild the node if it stays empty for %s", t.Node, after).wait(true)
	}
	return r, ""
}

// WasFoundEmpty reports whether agents have begun to rebuild the server that now answers for a node. Any rows
// in it then come from that rebuild.
func WasFoundEmpty(node string, obs topology.Observation) bool {
	self, _ := obs.Node(node)
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Bars, func(b topology.Bar) bool {
			return b.Node == node && b.Reason == string(FoundEmpty) && b.Identity.SystemID == self.Identity.SystemID
		})
	})
}

// wasNativeMember reports whether a survivor has a native subscription to the node. That is not the case for a
// node that is being added.
func (m member) wasNativeMember() bool {
	return slices.ContainsFunc(m.others, func(n topology.NodeState) bool {
		_, reads := n.From(m.Name)
		return reads && n.Engine == ""
	})
}
