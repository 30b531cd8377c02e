package planner

import (
	"slices"
	"time"

	"healer/internal/rules/quorum"
	"healer/topology"
)

// Orders are what operators have asked for.
type Orders struct {
	// Policy applies to all nodes.
	Policy Policy
	// Paused are the nodes whose recoveries must not begin; an empty name stands for all.
	Paused []string
	// Cancelled are the nodes whose recovery was cancelled.
	Cancelled []string
	// Approved are the approved versions of what a plan does (Plan.Shape), by the plan's id.
	Approved map[string][]string
	// MaintainedUntil has, by node, when its last maintenance ends or has ended.
	MaintainedUntil map[string]time.Time
	// QuorumWaived allows commits to proceed without a quorum.
	QuorumWaived bool
	// Retry says that the cause of earlier failures was fixed, so all failed plans are retried now.
	Retry bool
}

// For returns the policy for a node. A pause does not stop a recovery that has already recorded a gap on a laggard, or
// one that commits wait for.
func (o Orders) For(node string, obs topology.Observation) Policy {
	pol := o.Policy
	pol.Paused = o.pauses(node) && !begun(obs, node, false) && !holdsUpCommits(obs, node)
	pol.Cancelled = slices.Contains(o.Cancelled, node)
	return pol
}

func (o Orders) pauses(node string) bool {
	return slices.Contains(o.Paused, "") || slices.Contains(o.Paused, node)
}

// holdsUpCommits reports whether nodes that confirm each other's commits are fenced off from a lost node at different LSNs. During
// a pause only a new primary fences, and no laggard can confirm its commits before the gap is replayed.
func holdsUpCommits(obs topology.Observation, lost string) bool {
	var progress []topology.LSN
	for _, n := range obs.Nodes {
		if _, fenced := n.FenceOf(lost); fenced && quorum.ListsMesh(n, obs) {
			sub, _ := n.From(lost)
			progress = append(progress, sub.Progress)
		}
	}
	n, _ := obs.Node(lost)
	return !n.Reachable && len(slices.Compact(progress)) > 1
}

// begun reports whether a survivor has an open gap of the node. If fences is set, a subscription to the node that Healer has
// disabled counts too.
func begun(obs topology.Observation, node string, fences bool) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		_, gap := n.GapOf(node)
		_, fence := n.FenceOf(node)
		return gap || fences && fence
	})
}

// Begun returns the policy for a plan that is already running. New orders apply only to the next run, except for a
// cancellation, which ends the run directly.
func (o Orders) Begun(p Plan) Policy {
	pol := o.Policy
	pol.Maintenance, pol.Approved = nil, []string{p.ID}
	pol.Cancelled = p.Kind == Rejoin && slices.Contains(o.Cancelled, p.Node)
	return pol
}
