package planner

import (
	"slices"

	"healer/events"
	"healer/topology"
)

// StepSettle heals links that duplicates have stopped. It applies their backlogs, resolves each duplicate, compares those rows
// on all nodes, and hands the links back to their subscriptions. This is a single step because the comparison may find further
// links that have stopped at the same rows.
const StepSettle StepKind = "settle"

// planDuplicates makes one plan for all links that have stopped at a duplicate, because one duplicate stops several links.
func planDuplicates(p Plan, t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	p.Survivors = slices.DeleteFunc(p.Survivors, func(node string) bool { return len(fencedOff(node, obs)) > 0 })
	for _, end := range endsOf(p.Links) {
		if !slices.Contains(p.Survivors, end) {
			return p, refuse(NodeNotReady, end, "healer status", "%s cannot be repaired until %s has rejoined", p.linkNames(), end).wait(true)
		}
	}
	if len(p.Links) == 0 {
		return planMarkedDuplicates(p, pol)
	}
	if p.Links[0].Cause.Kind == topology.CauseApplyError {
		p.then(StepSettle, p.Node, "", "Healer has applied the transactions at which the apply workers failed, each atomically")
		return p, nil
	}
	stays := "the later one"
	if t.Asked.Keep != "" {
		stays = "the one from " + t.Asked.Keep
	}
	p.then(StepSettle, p.Node, "", "every pending transaction is applied; where two rows collide, %s is kept on all nodes, and a copy of the other is saved", stays)
	return p, nil
}

// planMarkedDuplicates plans for duplicates that are marked (recorded on the servers, to be resolved later) but stop no link.
// Resolving them writes to all nodes.
func planMarkedDuplicates(p Plan, pol Policy) (Plan, *Refusal) {
	for _, node := range p.Survivors {
		if slices.Contains(pol.Maintenance, node) {
			return p, refuse(Maintained, node, "healer node maintenance "+node+" --end", "duplicate rows cannot be resolved while %s is in maintenance", node).wait(true)
		}
	}
	p.then(StepSettle, p.Node, "", "where two rows have the same unique value, one is kept on all nodes and gets the child rows of both, "+
		"and a copy of the other is saved; or an operator is asked to choose")
	return p, nil
}

// withDuplicateTrigger adds a trigger without links if marked duplicates can be resolved now and no other plan
// is about to do so.
func (w World) withDuplicateTrigger(triggers []Trigger) []Trigger {
	due := slices.DeleteFunc(w.Observation.Duplicates(), func(d topology.Duplicate) bool { return !w.duplicateNeedsWork(d) })
	if len(due) == 0 || len(triggers) > 0 || len(w.Flows.Stopped()) > 0 {
		return triggers
	}
	with := slices.DeleteFunc(slices.Clone(w.Observation.Nodes), func(n topology.NodeState) bool { return w.absent(n.Name) })
	if len(with) == 0 || whyProgressDiffers(with, w.Lost()) != "" || topology.WhyAhead(with) != "" || !w.allReplicating(with) {
		return triggers
	}
	var marks []string
	for _, d := range due {
		marks = append(marks, d.Mark)
	}
	return []Trigger{{Kind: Link, Node: with[0].Name, Incarnation: "duplicates " + events.Hash(marks...), Lost: w.Lost()}}
}

// ChoiceCase plans how to apply an operator's answer to the duplicate questions with that ID, like healer link heal --keep. The
// answer counts as approval, and links.heal is ignored. A pause of any node applies, because all nodes are written to.
func (w World) ChoiceCase(keep, id string) Case {
	t := Trigger{Kind: Link, Node: keep, Lost: w.Lost()}
	if stopped := LinkTriggers(slices.DeleteFunc(w.Flows.Stopped(), w.leftToNodePlan), w.Observation, t.Lost); len(stopped) > 0 {
		t = stopped[0]
	}
	t.Incarnation, t.Asked.Keep = "choice "+id, keep
	pol := w.Orders.Policy
	pol.Paused, pol.Approved = len(w.Orders.Paused) > 0, []string{t.PlanID(w.Observation.Cluster)}
	c := Case{Trigger: t}
	c.Plan, c.Refusal = Make(t, w.Observation, pol)
	c.Run = w.acts() && c.Refusal == nil && !c.Plan.Empty()
	return c
}

// duplicateNeedsWork reports whether an agent can do something about a marked duplicate now. Once combining two rows has begun,
// it is finished regardless of links.heal.
func (w World) duplicateNeedsWork(d topology.Duplicate) bool {
	switch d.State {
	case topology.DuplicateMerging, topology.DuplicateComparing:
		return true
	case topology.DuplicateMerged:
		return !slices.ContainsFunc(w.Observation.Names(), w.absent)
	case topology.DuplicateOpen:
		return w.Orders.Policy.HealLinks
	case topology.DuplicateWaiting:
		return w.Orders.Policy.HealLinks && !slices.ContainsFunc(d.Nodes[:], w.absent)
	default:
		return false
	}
}

// absent reports whether a configured node is currently out of the mesh.
func (w World) absent(node string) bool {
	n, known := w.Observation.Node(node)
	return known && (!n.Reachable || n.InRecovery || slices.Contains(w.Lost(), node) || w.Fenced(node) || w.Observation.Rebuilding(node))
}

// allReplicating reports whether the subscriptions between the nodes are enabled, and no node is waiting for a plan of its own.
func (w World) allReplicating(nodes []topology.NodeState) bool {
	return !slices.ContainsFunc(nodes, func(n topology.NodeState) bool {
		return w.State(n.Name) != StateUp || w.Replaced(n.Name) || w.Unproven(n.Name) ||
			slices.ContainsFunc(n.Subscriptions, func(s topology.Subscription) bool { return !s.Enabled && !w.absent(s.Provider) })
	})
}
