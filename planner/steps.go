package planner

import (
	"fmt"
	"slices"

	"healer/events"
)

// StepID is the id of a step: the same for every agent and every attempt.
func StepID(plan string, k StepKind, node, target string) string {
	return events.Hash(plan, string(k), node, target)
}

// add appends a step and returns its id.
func (p *Plan) add(k StepKind, node, target string, after []string, before, then string) string {
	id := StepID(p.ID, k, node, target)
	p.Steps = append(p.Steps, Step{ID: id, Kind: k, Node: node, Target: target, After: after, Before: before, Then: then})
	return id
}

// recoverySteps lists the steps of a recovery once its sources and gaps are chosen. There are no steps if all survivors have
// their subscriptions to the lost node disabled, and there is nothing to replay or release.
func recoverySteps(p Plan, all []survivor, rel []released) Plan {
	if p.Fenced && len(p.Lanes) == 0 && len(rel) == 0 {
		return p
	}
	var fences []string
	for _, s := range all {
		fences = append(fences, p.add(StepFence, s.Name, "", nil,
			fmt.Sprintf("%s may still be applying what it received of %s", s.Name, p.Node),
			fmt.Sprintf("everything received is applied, subscription %s is disabled and marked", s.sub.Name)))
	}
	observed := p.add(StepObserve, "", "", fences,
		"no survivor's progress changes any more",
		"watermark, source and gaps are final")
	subscribed := map[string]string{}
	var lanes []string
	for _, l := range p.Lanes {
		id := p.gapSteps(l, observed)
		subscribed[l.Target] = id
		lanes = append(lanes, id)
	}
	verified := observed
	if len(lanes) > 0 {
		verified = p.add(StepVerify, p.Source, "", lanes,
			fmt.Sprintf("every laggard has applied its gap of %s", p.Node),
			verifiedText(p))
	}
	for _, r := range rel {
		after := []string{verified}
		if id, ok := subscribed[r.target]; ok {
			after = append(after, id)
		}
		before, then := releaseText(p, r)
		p.add(StepRelease, r.node, r.target, after, before, then)
	}
	return p
}

// verifiedText returns the postcondition of the verify step. Rows that were copied instead of replayed have already been
// compared while copying.
func verifiedText(p Plan) string {
	if !slices.ContainsFunc(p.Lanes, func(l Lane) bool { return !l.Rows }) {
		return "every laggard counts as having the watermark"
	}
	return "every row the gaps touched is equal on all survivors"
}

// releaseText describes a release step, which removes a clone, the record of an unfinished recovery, or both.
func releaseText(p Plan, r released) (before, then string) {
	if r.node == r.target {
		then = fmt.Sprintf("no gap mark is left on %s", r.target)
		if u, ok := p.uncompared(r.target); ok {
			return "NOT COMPARED: " + u.Why, then + "; run next: " + u.Remedy
		}
		return fmt.Sprintf("the gap mark on %s is for rows that other gaps cover", r.target), then
	}
	then = fmt.Sprintf("no clone for %s is left on %s", r.target, r.node)
	if !slices.Contains(p.Survivors, r.target) {
		return fmt.Sprintf("the clone is of an earlier run, and %s takes no part", r.target), then
	}
	return fmt.Sprintf("the rows carried to %s are verified, or none were", r.target),
		then + fmt.Sprintf(", and no gap mark on %s", r.target)
}

func (p Plan) uncompared(node string) (Uncompared, bool) {
	i := slices.IndexFunc(p.Uncompared, func(u Uncompared) bool { return u.Node == node })
	if i < 0 {
		return Uncompared{}, false
	}
	return p.Uncompared[i], true
}

// gapSteps adds the steps that give one laggard its gap, and returns the ID of the last one.
func (p *Plan) gapSteps(l Lane, after string) string {
	if l.Rows {
		return p.add(StepRows, l.Source, l.Target, []string{after},
			fmt.Sprintf("no log on %s has the transactions that %s lacks, but its tables have their rows", l.Source, l.Target),
			fmt.Sprintf("the gap is marked on %s; its tables equal those of %s, and it counts as having %s up to %s", l.Target, l.Source, p.Node, l.To))
	}
	cloned := p.add(StepClone, l.Source, l.Target, []string{after},
		fmt.Sprintf("slot %s on %s holds the WAL that %s needs", l.Slot, l.Source, l.Target),
		fmt.Sprintf("the gap is marked on %s, and %s is a copy of the slot", l.Target, l.Clone))
	advanced := p.add(StepAdvance, l.Source, l.Target, []string{cloned},
		"the clone may begin long before the gap",
		"the clone is at the newest position known to be before the gap")
	return p.add(StepSubscribe, l.Source, l.Target, []string{advanced},
		fmt.Sprintf("%s has applied %s up to %s or later", l.Target, p.Node, l.From),
		fmt.Sprintf("%s has applied %s up to %s, each transaction once and in order", l.Target, p.Node, l.To))
}

// Without returns the plan after healing target has failed: target is removed from Lanes and Survivors. The steps stay, so that
// IDs and dependencies remain valid.
func (p Plan) Without(target string) Plan {
	lanes, left := []Lane{}, []string{}
	for _, l := range p.Lanes {
		if l.Target != target {
			lanes = append(lanes, l)
		}
	}
	for _, s := range p.Survivors {
		if s != target {
			left = append(left, s)
		}
	}
	p.Lanes, p.Survivors = lanes, left
	return p
}

// Lane returns how target gets its gap, or false if the plan has no gap for it.
func (p Plan) Lane(target string) (Lane, bool) {
	for _, l := range p.Lanes {
		if l.Target == target {
			return l, true
		}
	}
	return Lane{}, false
}
