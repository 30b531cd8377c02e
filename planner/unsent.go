package planner

import (
	"fmt"
	"slices"

	"healer/internal/rules/quorum"
	"healer/topology"
)

// Unsent estimates how much of a lost node's WAL no survivor has: the end of its WAL minus the highest LSN that a reachable
// survivor has applied or confirmed. An unreachable node may have more, so the result may be too high, but never too low.
func Unsent(node string, lost []string, obs topology.Observation, m topology.Memory) topology.Unsent {
	u := unsentBytes(node, lost, obs, m)
	u.AcknowledgedKept = quorum.Kept(m.Quorum, node, obs)
	return u
}

func unsentBytes(node string, lost []string, obs topology.Observation, m topology.Memory) topology.Unsent {
	held := topology.LSN(0)
	for _, n := range obs.Nodes {
		sub, reads := n.From(node)
		if n.Name == node || !reads || !n.Reachable || n.InRecovery || slices.Contains(lost, n.Name) || rebuilding(n.Name, obs.Nodes) {
			continue
		}
		held = max(held, sub.Progress, m.Confirmed[n.Name])
	}
	switch {
	case m.End.Flushed == 0:
		return topology.Unsent{UnsentUnknown: "no remaining agent knows the last WAL position of " + node}
	case m.Identity.Known() && m.Identity.SystemID != m.End.Identity.SystemID:
		return topology.Unsent{UnsentUnknown: fmt.Sprintf("the last reported WAL position belongs to a different server (system identifier %d) than %s (%d)",
			m.End.Identity.SystemID, node, m.Identity.SystemID)}
	case held == 0:
		return topology.Unsent{UnsentUnknown: "no reachable node has received any transaction from " + node, UnsentAsOf: m.End.At}
	}
	bytes := int64(0)
	if m.End.Flushed > held {
		bytes = int64(m.End.Flushed - held) //nolint:gosec // a distance
	}
	return topology.Unsent{UnsentBytes: &bytes, UnsentAsOf: m.End.At}
}
