package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"healer/internal/rules/term"
	"healer/topology"
)

// pendingOrigins returns, sorted, the origins whose gaps contain rows that still have to be compared with the node.
func pendingOrigins(node string, read []topology.NodeState) (origins []string) {
	for _, n := range read {
		for _, o := range n.OwedTo(node) {
			origins = append(origins, o.Origin)
		}
	}
	slices.Sort(origins)
	return slices.Compact(origins)
}

// toCompare describes which rows the marks (the servers' records of pending comparisons) require to be compared with a node.
func toCompare(node string, read []topology.NodeState) string {
	for _, n := range read {
		if slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Rows == "" }) {
			return "all rows"
		}
	}
	return "the affected rows"
}

// compareWith plans the pending comparisons with a node that has rejoined. All gaps must be closed first, so that a laggard
// gets the lost node's transactions in their original order.
func compareWith(p Plan, subject topology.NodeState, t Trigger, read []topology.NodeState, pending []string) (Plan, *Refusal) {
	with := takingPart(subject, read)
	// Ignore the marks on a fenced node (one to which Healer has disabled the subscriptions) until it has rejoined. A comparison
	// without that node would find nothing to do, and would be planned again and again ahead of its rejoin.
	if !slices.ContainsFunc(with, func(n topology.NodeState) bool { return n.Name != subject.Name && len(n.OwedTo(subject.Name)) > 0 }) {
		return p, nil
	}
	if open := cmp.Or(whyProgressDiffers(with, t.Lost), topology.WhyAhead(with)); open != "" {
		return p, refuse(ComparisonWaits, subject.Name, "healer status shows what that recovery is waiting for",
			"the rows affected by the recovery of %s cannot be compared with %s until another recovery has finished: %s",
			strings.Join(pending, ", "), subject.Name, open).wait(true)
	}
	if origin, found := unsubscribed(subject, pending, with); found {
		return p, refuse(ComparisonWaits, subject.Name, "once "+origin+" is back, create the subscription with the statement that healer doctor prints. "+
			"Or remove "+origin+" from the cluster: healer node drop "+origin+" --dry-run",
			"the rows affected by the recovery of %s cannot be compared with %s: it does not subscribe to %s, so it may still have rows that %[3]s deleted",
			strings.Join(pending, ", "), subject.Name, origin).wait(true)
	}
	if held := backlogHeld(subject.Name, with); held != nil {
		return p, held
	}
	for _, n := range with {
		if n.Name != subject.Name {
			p.Survivors = append(p.Survivors, n.Name)
		}
	}
	if len(p.Survivors) == 0 {
		return p, nil
	}
	p.add(StepCompare, subject.Name, "", nil, subject.Name+" "+topology.WhyOwed(subject.Name, pending)+": rows may differ",
		fmt.Sprintf("%s of %s and %s are equal", toCompare(subject.Name, read), subject.Name, strings.Join(p.Survivors, ", ")))
	return p, nil
}

// unsubscribed returns an origin that other nodes subscribe to but this node does not. Rows that only this node has might then
// have been deleted by that origin, and a repair would bring them back.
func unsubscribed(subject topology.NodeState, origins []string, with []topology.NodeState) (origin string, found bool) {
	at := slices.IndexFunc(origins, func(origin string) bool {
		_, reads := subject.From(origin)
		_, unknown := subject.UnknownTo(origin)
		return !reads && !unknown && origin != subject.Name && slices.ContainsFunc(with, func(n topology.NodeState) bool {
			_, reads := n.From(origin)
			return reads
		})
	})
	if at < 0 {
		return "", false
	}
	return origins[at], true
}

// compares reports whether the plan compares rows with a node that has already rejoined.
func (p Plan) compares() bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Kind == StepCompare })
}

// takingPart returns, sorted, the nodes that replicate with each other. It omits standbys and nodes that are
// fenced or being rebuilt.
func takingPart(subject topology.NodeState, read []topology.NodeState) (out []topology.NodeState) {
	all := append(slices.Clone(read), subject)
	for _, n := range all {
		off := slices.ContainsFunc(all, func(o topology.NodeState) bool {
			_, fenced := o.FenceOf(n.Name)
			return fenced
		})
		if !off && !n.InRecovery && !rebuilding(n.Name, all) {
			out = append(out, n)
		}
	}
	slices.SortFunc(out, func(a, b topology.NodeState) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// whyProgressDiffers explains why the nodes may not have the same transactions from a lost or fenced node. It
// returns "" if they do.
func whyProgressDiffers(with []topology.NodeState, lost []string) string {
	off := slices.Clone(lost)
	for _, n := range with {
		for _, g := range n.Gaps {
			return fmt.Sprintf("the recovery of %s is unfinished on %s", g.Origin, n.Name)
		}
		for _, fence := range n.Fences {
			off = append(off, fence.Origin)
		}
	}
	slices.Sort(off)
	for _, origin := range slices.Compact(off) {
		var at []topology.LSN
		for _, n := range with {
			sub, reads := n.From(origin)
			switch {
			case !reads:
			case sub.Enabled && slices.Contains(lost, origin):
				return fmt.Sprintf("the subscription of %s to %s is not disabled yet", n.Name, origin)
			case sub.Enabled && term.Exposed(topology.Observation{Nodes: with}, n.Name, origin):
				return fmt.Sprintf("until %[2]s has rejoined, %[1]s may receive transactions that %[2]s committed after it was replaced as the primary", n.Name, origin)
			case !sub.Enabled:
				at = append(at, sub.Progress)
			}
		}
		if len(slices.Compact(at)) > 1 {
			return fmt.Sprintf("the nodes have not all applied the same transactions from %s", origin)
		}
	}
	return ""
}
