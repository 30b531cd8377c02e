package executor

import (
	"slices"

	"healer/planner"
)

// rules describe how the executor treats a kind of plan. They are derived from the plan rather than from the Config, because
// any Executor may be given any plan.
type rules struct {
	// success is the state of a run that has done all steps.
	success State
	// needsNode is set if every step but a release needs the plan's node.
	needsNode bool
	// joinsAnew is set if the plan links its node to all others through new slots. Every step then needs all nodes, and exactly
	// one run completes the plan.
	joinsAnew bool
}

func rulesOf(k planner.Kind) rules {
	switch k {
	case planner.Rejoin:
		return rules{success: Rejoined, needsNode: true}
	case planner.Readmit, planner.Rebuild, planner.Add:
		return rules{success: Rejoined, joinsAnew: true}
	case planner.Drop:
		return rules{success: Dropped}
	case planner.Link, planner.Relay, planner.Schema:
		return rules{success: Healed}
	default:
		return rules{success: Verified}
	}
}

// actsOn lists the servers that a step needs. A release does not need a target that is lost.
func (r rules) actsOn(p planner.Plan, s planner.Step) []string {
	if r.joinsAnew {
		return append([]string{p.Node}, p.Survivors...)
	}
	var out []string
	if s.Node != "" {
		out = append(out, s.Node)
	}
	if slices.Contains(p.Survivors, s.Target) {
		out = append(out, s.Target)
	}
	if s.Kind == planner.StepVerify || s.Kind == planner.StepRows || s.Kind == planner.StepCompare || s.Kind == planner.StepSettle ||
		p.Kind == planner.Schema && s.Node == p.Node {
		out = append(out, p.Survivors...)
	}
	// Any step of a rejoin may query or wait for all readers, which must not hold up the recovery of one of them.
	out = append(out, p.Readers...)
	if r.needsNode && s.Kind != planner.StepRelease {
		out = append(out, p.Node)
	}
	return out
}
