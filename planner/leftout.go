package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/events"
	"healer/topology"
)

// The reasons for which a plan leaves a node out, besides NodeUnreachable and InRecovery.
const (
	// LinkMissing: the node does not subscribe to the lost one.
	LinkMissing Reason = topology.FindingLinkMissing
	// NotAsked: it lags behind, and an operator asked to heal another one only.
	NotAsked Reason = "not_asked"
	// NotCompared: the record of its unfinished recovery is removed, but no node is left to compare its rows with.
	NotCompared Reason = "not_compared"
	// Unaccounted: the plan does not say what becomes of it.
	Unaccounted Reason = "unaccounted"
)

// listLeftOut adds to a recovery plan every configured node that is not lost, yet is not healed and compared.
// It derives them from the observation and the finished plan, independently of how the survivors were chosen,
// so that a mistake in that choice becomes visible.
//
// A node that is being rebuilt counts as lost, because its tables are incomplete. Witnesses have no server and are not nodes.
func (p Plan) listLeftOut(t Trigger, obs topology.Observation) Plan {
	for _, n := range obs.Nodes {
		if n.Name == p.Node || slices.Contains(t.Lost, n.Name) || rebuilding(n.Name, obs.Nodes) {
			continue
		}
		if reason, why, remedy := p.whyLeftOut(n, obs); reason != "" {
			p.LeftOut = append(p.LeftOut, events.LeftOut{Node: n.Name, Reason: string(reason), Why: why, Remedy: remedy})
		}
	}
	return p
}

// whyLeftOut explains why the plan leaves out a node that is not lost. The reason is empty if the plan includes the node.
func (p Plan) whyLeftOut(n topology.NodeState, obs topology.Observation) (reason Reason, why, remedy string) {
	u, uncompared := p.uncompared(n.Name)
	_, reads := n.From(p.Node)
	switch {
	case uncompared:
		return NotCompared, u.Why, u.Remedy
	case slices.Contains(p.Survivors, n.Name):
		return "", "", ""
	case slices.Contains(p.Left, n.Name):
		return NotAsked, n.Name + " is behind too, but the command was limited to another node",
			"to heal all nodes: healer recovery run --failed " + p.Node
	case !n.Reachable:
		return NodeUnreachable, fmt.Sprintf("%s has not been declared failed, and will be healed once it answers; it cannot be queried now: %s", n.Name, n.Problem),
			"see " + n.Name + " in: healer status"
	case n.InRecovery && p.isStandbyOfSurvivor(n, obs):
		return "", "", ""
	case n.InRecovery:
		return InRecovery, fmt.Sprintf("%s is a standby of a server that is not part of this recovery, so it is not known which transactions from %s that server has", n.Name, p.Node),
			"on " + n.Name + ": SELECT pg_promote(), or name its primary in the configuration file"
	case !reads:
		return LinkMissing, fmt.Sprintf("%s does not subscribe to %s, so it may be missing transactions from %s that other nodes have",
			n.Name, p.Node, p.Node), p.repairRemedy(n.Name, obs)
	}
	return Unaccounted, "the plan does not cover " + n.Name, "healer verify compares the tables of the remaining nodes"
}

// isStandbyOfSurvivor reports whether the node is a physical standby of a survivor, and so gets whatever that survivor has.
func (p Plan) isStandbyOfSurvivor(standby topology.NodeState, obs topology.Observation) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.Contains(p.Survivors, n.Name) && standby.Identity.Known() && n.Identity.SystemID == standby.Identity.SystemID
	})
}

// repairRemedy returns the command that gives a node the survivors' rows and removes those that the lost node had deleted. It
// names as the source a survivor that subscribes to the node, and so has the node's own rows too.
func (p Plan) repairRemedy(node string, obs topology.Observation) string {
	if len(p.Survivors) == 0 {
		return "healer verify compares the tables of the remaining nodes"
	}
	all := append(slices.Clone(p.Survivors), node)
	slices.Sort(all)
	source := ""
	for _, n := range obs.Nodes {
		if sub, reads := n.From(node); source == "" && reads && sub.Enabled && slices.Contains(p.Survivors, n.Name) {
			source = " --source " + n.Name
		}
	}
	return fmt.Sprintf("healer verify --repair --dry-run --between %s%s shows the rows that %s lacks, and repairs them without --dry-run", strings.Join(all, ","), source, node)
}
