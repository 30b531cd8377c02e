package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"healer/topology"
)

// pendingOrigins are the lost nodes whose gaps have rows still to be compared with the node,
// sorted.
func pendingOrigins(node string, read []topology.NodeState) (origins []string) {
	for _, n := range read {
		for _, o := range n.OwedTo(node) {
			origins = append(origins, o.Origin)
		}
	}
	slices.Sort(origins)
	return slices.Compact(origins)
}

// toCompare says which rows the marks ask to compare with a node.
func toCompare(node string, read []topology.NodeState) string {
	for _, n := range read {
		if slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Rows == "" }) {
			return "all rows"
		}
	}
	return "the rows in question"
}

// compareWith plans to compare the rows that are owed to a node that takes part again. First every gap must
// be closed: a survivor that lacks transactions of a lost node gets them in their order.
func compareWith(p Plan, f topology.NodeState, t Trigger, read []topology.NodeState, pending []string) (Plan, *Refusal) {
	with := takingPart(f, read)
	// The marks on a node that is fenced off count once it takes part. A comparison without it would find
	// nothing to do, and be planned over and over in front of that node's rejoin.
	if !slices.ContainsFunc(with, func(n topology.NodeState) bool { return n.Name != f.Name && len(n.OwedTo(f.Name)) > 0 }) {
		return p, nil
	}
	if open := cmp.Or(unequal(with, t.Lost), topology.WhyAhead(with)); open != "" {
		return p, refuse(ComparisonWaits, f.Name, "see the refusal of the recovery in: healer status",
			"the rows of the gap of %s are to be compared with %s, and another recovery comes first: %s", strings.Join(pending, ", "), f.Name, open).wait(true)
	}
	if origin, found := unsubscribed(f, pending, with); found {
		return p, refuse(ComparisonWaits, f.Name, "once "+origin+" is back, make the subscription: healer doctor has the statement. Or take it out of the cluster: healer node drop "+origin+" --dry-run",
			"the rows of the gap of %s are to be compared with %s, which does not subscribe to %s: it has not received what that has deleted", strings.Join(pending, ", "), f.Name, origin).wait(true)
	}
	if held := backlogHeld(f.Name, with); held != nil {
		return p, held
	}
	for _, n := range with {
		if n.Name != f.Name {
			p.Survivors = append(p.Survivors, n.Name)
		}
	}
	if len(p.Survivors) == 0 {
		return p, nil
	}
	p.add(StepCompare, f.Name, "", nil, f.Name+" "+topology.WhyOwed(f.Name, pending)+": rows may differ",
		fmt.Sprintf("%s of %s and %s are equal", toCompare(f.Name, read), f.Name, strings.Join(p.Survivors, ", ")))
	return p, nil
}

// unsubscribed returns one of the origins that the node does not read from, although others do. Its rows that the
// others lack are not known to be deleted then, and would come back.
func unsubscribed(f topology.NodeState, origins []string, with []topology.NodeState) (origin string, found bool) {
	at := slices.IndexFunc(origins, func(origin string) bool {
		_, reads := f.From(origin)
		_, unknown := f.UnknownTo(origin)
		return !reads && !unknown && origin != f.Name && slices.ContainsFunc(with, func(n topology.NodeState) bool {
			_, reads := n.From(origin)
			return reads
		})
	})
	if at < 0 {
		return "", false
	}
	return origins[at], true
}

// compares reports whether the plan compares rows with a node that has been let in before.
func (p Plan) compares() bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Kind == StepCompare })
}

// takingPart are the primaries that replicate with each other: none of them is fenced off from
// another. Sorted.
func takingPart(f topology.NodeState, read []topology.NodeState) (out []topology.NodeState) {
	all := append(slices.Clone(read), f)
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

// unequal says why the nodes do not have the same transactions of a lost or fenced-off node; empty
// if they do.
func unequal(with []topology.NodeState, lost []string) string {
	off := slices.Clone(lost)
	for _, n := range with {
		for _, g := range n.Gaps {
			return fmt.Sprintf("a gap of %s is open on %s", g.Origin, n.Name)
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
				return fmt.Sprintf("%s is not fenced off from %s yet", n.Name, origin)
			case !sub.Enabled:
				at = append(at, sub.Progress)
			}
		}
		if len(slices.Compact(at)) > 1 {
			return fmt.Sprintf("not all have applied the same of %s", origin)
		}
	}
	return ""
}
