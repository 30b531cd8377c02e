package audit

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/observe"
	"healer/internal/agent/schedule"
	"healer/planner"
	"healer/topology"
)

// Comparable returns the last observation, and the reason why rows cannot be compared now; empty if they can.
func (a *Auditor) Comparable() (topology.Observation, string) {
	return a.whetherComparable(a.Snapshot())
}

// comparableNow is like Comparable, but observes the mesh again first.
func (a *Auditor) comparableNow(ctx context.Context) (topology.Observation, string) {
	return a.whetherComparable(a.Observe(ctx))
}

// comparisonPending reports whether a plan is about to repair rows that a background check would find different. A
// backlog does not count if background checks repair rows too, because both would choose the same version of each row.
func (a *Auditor) comparisonPending(w planner.World) bool {
	needsPlan := func(mark topology.Owed) bool {
		_, backlog := mark.Backlog()
		return w.ComparisonPending(mark.Node) && (!backlog || a.Config.Verification.Repair != config.RepairRows)
	}
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Owed, needsPlan)
	})
}

// whetherComparable returns the observation, and the reason why background checks cannot compare rows now; empty if
// they can.
func (a *Auditor) whetherComparable(w planner.World) (topology.Observation, string) {
	obs := w.Observation
	yields := func(to schedule.Obstacle, present bool) bool {
		return a.Table.Yields(schedule.BackgroundCheck, to, present, w.Now)
	}
	// Always asked, so that its timer stays up to date.
	schemaChange := a.Table.YieldsToSchemaChange(schedule.BackgroundCheck, time.Now())
	outside := func(node string) bool { return !observe.TakesPart(w, node) }
	switch {
	case len(obs.Nodes) == 0 || !w.Readable():
		return obs, "some nodes cannot be queried"
	case yields(schedule.NodeOutOfMesh, slices.ContainsFunc(obs.Names(), outside)),
		yields(schedule.PendingComparison, a.comparisonPending(w)):
		return obs, "a node has failed, has not rejoined yet, or still has to be compared with the others"
	case schemaChange:
		return obs, "a schema change is being replicated to all nodes"
	}
	// If the provider of a subscription is unknown, the comparison would leave a node out and wrongly report rows as
	// equal on all nodes.
	for _, to := range obs.Nodes {
		for _, from := range obs.Nodes {
			if sub, unknown := to.UnknownTo(from.Name); unknown {
				return obs, "the publisher of subscription " + sub.Name + " on " + to.Name + " is not known yet"
			}
		}
	}
	return obs, ""
}
