package planner

import (
	"fmt"
	"slices"
	"time"

	"healer/topology"
)

// refill plans the rebuild of a member that has come back empty, given the refusal of a trigger; nil if agents do not rebuild
// the node.
//
// Invariant: they begin only with a database that is proved to be empty, and go on only with one that they have found so.
func (w World) refill(t Trigger, refused *Refusal) (*Readmission, Reading) {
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
		r.Refusal = refuse(FoundEmpty, t.Node, "nothing; to keep them from it: healer pause --node "+t.Node,
			"the database of %s is empty, and agents rebuild it if it stays so for %s", t.Node, after).wait(true)
	}
	return r, ""
}

// WasFoundEmpty reports whether agents have begun to rebuild the server that answers for a node. Its rows are then theirs.
func WasFoundEmpty(node string, obs topology.Observation) bool {
	self, _ := obs.Node(node)
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Bars, func(b topology.Bar) bool {
			return b.Node == node && b.Reason == string(FoundEmpty) && b.Identity.SystemID == self.Identity.SystemID
		})
	})
}

// wasNativeMember reports whether a survivor has a subscription of PostgreSQL's own to the node. One that is being added has none.
func (m member) wasNativeMember() bool {
	return slices.ContainsFunc(m.others, func(n topology.NodeState) bool {
		_, reads := n.From(m.Name)
		return reads && n.Engine == ""
	})
}
