package primary

import (
	"fmt"
	"slices"

	"healer/planner"
	"healer/topology"
)

// Lack describes why a node may not have all transactions of some origins yet.
type Lack struct {
	// Live are the origins that still replicate to the node. Waiting for replication supplies what it lacks of them.
	Live []string
	// Why is set if the node may lack transactions of one of the other origins that a survivor has.
	Why string
}

// Lacks checks whether a node has all transactions of the given origins. It compares the node with each origin, or with the
// survivors if the origin is lost. The nodes are not read at one instant, so the result is conclusive only if two observations
// both give no Why.
func Lacks(w planner.World, node string, origins []string) (l Lack) {
	n, _ := w.Observation.Node(node)
	if !n.Reachable {
		return Lack{Why: node + " cannot be queried"}
	}
	for _, origin := range origins {
		if Sends(w, origin, n) {
			l.Live = append(l.Live, origin)
		} else if why := lacksLost(w, n, origin); why != "" {
			return Lack{Why: why}
		}
	}
	return l
}

// Sends reports whether the origin is reachable and the node is supposed to be replicating from it.
func Sends(w planner.World, origin string, to topology.NodeState) bool {
	o, _ := w.Observation.Node(origin)
	_, fenced := to.FenceOf(origin)
	return o.Reachable && !o.InRecovery && !fenced && !w.Replaced(origin) && !w.Observation.Rebuilding(origin)
}

func lacksLost(w planner.World, n topology.NodeState, origin string) string {
	var survivors []topology.NodeState
	for _, s := range w.Observation.Nodes {
		sub, _ := s.From(origin)
		_, fenced := s.FenceOf(origin)
		_, unknown := s.UnknownTo(origin)
		switch {
		case s.Name == origin && !s.Reachable && w.State(origin) == planner.StateUp:
			return origin + " is up, but cannot be queried"
		case s.Name == origin || w.Observation.Rebuilding(s.Name) || !s.Reachable && away(w, s.Name):
		case !s.Reachable:
			return fmt.Sprintf("%s cannot be queried, and may have more transactions from %s", s.Name, origin)
		case unknown:
			return fmt.Sprintf("it is not known yet which subscription on %s replicates from %s", s.Name, origin)
		case sub.Worker == topology.WorkerBusy && (!fenced || sub.Enabled || len(sub.Stores) > 0):
			return fmt.Sprintf("%s is still applying transactions from %s", s.Name, origin)
		default:
			survivors = append(survivors, s)
		}
	}
	return missing(w, n, origin, survivors)
}

// Missing says that a node is known to lack transactions of a lost origin which a survivor has; empty if it is not.
func Missing(w planner.World, node, origin string) string {
	n, _ := w.Observation.Node(node)
	if _, reads := n.From(origin); !reads {
		return ""
	}
	return missing(w, n, origin, w.Observation.Nodes)
}

func missing(w planner.World, n topology.NodeState, origin string, survivors []topology.NodeState) string {
	if lsn, source := furthest(survivors, origin); lsn > appliedUpTo(w, n, origin) {
		return fmt.Sprintf("%s is missing transactions from %s that %s has applied, up to LSN %s", n.Name, origin, source, lsn)
	}
	return ""
}

// away reports whether an unreachable node is lost or in maintenance, and so does not count as a survivor.
func away(w planner.World, node string) bool {
	return slices.Contains(w.Lost(), node) || slices.Contains(w.Orders.Policy.Maintenance, node)
}

// appliedUpTo returns the LSN up to which the node has all transactions of the origin.
func appliedUpTo(w planner.World, n topology.NodeState, origin string) topology.LSN {
	sub, _ := n.From(origin)
	if _, open := n.GapOf(origin); open || sub.Progress > 0 {
		return sub.Progress
	}
	return max(sub.Copied, w.Memory[origin].Confirmed[n.Name])
}

// Ahead returns the first candidate that has more of the origins' transactions than the node: it is ahead for at least one origin
// and behind for none. The result is empty if there is no such candidate.
func Ahead(w planner.World, node string, origins, candidates []string) string {
	n, _ := w.Observation.Node(node)
	for _, name := range candidates {
		c, _ := w.Observation.Node(name)
		further, behind := false, !c.Reachable || name == node
		for _, origin := range origins {
			own, its := appliedUpTo(w, n, origin), appliedUpTo(w, c, origin)
			further = further || origin == name || its > own
			behind = behind || origin != name && its < own
		}
		if further && !behind {
			return name
		}
	}
	return ""
}
