package planner

import (
	"slices"

	"healer/topology"
)

// makeAdd plans how a new server becomes a node. As in a rebuild, the server is barred and then filled from another node. The
// plan is empty if the server is already a node.
func makeAdd(p Plan, t Trigger, obs topology.Observation, _ Policy) (Plan, *Refusal) {
	m := memberOf(t, obs)
	refusal := firstRefusal(m.checkOthersReachable, m.checkPrerequisites, m.checkDistinctDatabase)
	if refusal != nil || m.joined() {
		return p, refusal
	}
	refusal = firstRefusal(m.checkNeverJoined, m.checkNoOtherRecovery, m.checkFullMesh)
	if refusal != nil {
		return p, refusal
	}
	return m.fromSource(p)
}

// checkPrerequisites refuses unless the new server and all nodes have the required settings and privileges.
func (m member) checkPrerequisites() *Refusal {
	if !m.Reachable {
		return unanswering(m.NodeState, "start a server at its DSN, with an empty database of that name and Healer's role")
	}
	for _, n := range m.obs.Nodes {
		if b, blocked := n.Blocked(); blocked {
			return refuse(NodeNotReady, n.Name, "on "+n.Name+": "+b.Remedy, "%s is not ready: %s (%s)", n.Name, b.Detail, b.Code)
		}
	}
	return nil
}

// checkDistinctDatabase refuses if the new node's DSN leads to the database of an existing node.
func (m member) checkDistinctDatabase() *Refusal {
	for _, n := range m.others {
		if m.Identity.Known() && n.Identity == m.Identity && n.Database == m.Database {
			return refuse(NotNew, m.Name, "correct its DSN", "the DSN of %s points to the database of %s", m.Name, n.Name)
		}
	}
	return nil
}

// joined reports whether the node replicates in both directions with all others, and Healer has neither disabled a subscription
// to it nor barred it from rejoining.
func (m member) joined() bool {
	return !World{Observation: m.obs}.Fenced(m.Name) && !slices.ContainsFunc(m.others, func(n topology.NodeState) bool {
		to, _ := m.From(n.Name)
		back, _ := n.From(m.Name)
		return !to.Enabled || !back.Enabled
	})
}

// checkNeverJoined refuses a node that has been part of the mesh before, because the others may not all have
// the same transactions from it.
func (m member) checkNeverJoined() *Refusal {
	if m.obs.Barred(m.Name, topology.BarRebuild) {
		return nil
	}
	for _, n := range m.others {
		_, to := m.From(n.Name)
		if _, back := n.From(m.Name); to || back || slices.Contains(marked(n), m.Name) {
			return refuse(NotNew, m.Name, "run healer doctor to see what it lacks; or replace its data: "+rebuild(m.NodeState),
				"%s is not a new node: replication is already set up between it and %s", m.Name, n.Name)
		}
	}
	return nil
}

// checkFullMesh refuses unless all other nodes subscribe to each other.
func (m member) checkFullMesh() *Refusal {
	for _, n := range m.others {
		for _, p := range m.others {
			if m.obs.Barred(p.Name, topology.BarRebuild) {
				return refuse(RebuildUnfinished, p.Name, "wait for that command to finish, or run it again", "%s is still being added or rebuilt", p.Name).wait(true)
			}
			if refusal := checkBars(p, m.others); refusal != nil {
				return refusal
			}
			if _, reads := n.From(p.Name); !reads && p.Name != n.Name {
				return refuse(NoSource, n.Name, "add only one new node at a time to the configuration file; healer doctor names any missing subscription",
					"the existing nodes must all subscribe to each other, but %s does not subscribe to %s", n.Name, p.Name)
			}
		}
	}
	return nil
}
