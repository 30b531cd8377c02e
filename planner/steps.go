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
			fmt.Sprintf("%s may still be applying transactions that it received from %s", s.Name, p.Node),
			fmt.Sprintf("everything received is applied, and subscription %s is disabled by Healer", s.sub.Name)))
	}
	observed := p.add(StepObserve, "", "", fences,
		"no surviving node applies further transactions from the failed node",
		"the highest applied LSN, the source node and the missing transactions are final")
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
			fmt.Sprintf("every lagging node has applied its missing transactions from %s", p.Node),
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
		return "every lagging node is recorded as having reached the highest applied LSN"
	}
	return "every row that the replayed transactions changed is equal on all surviving nodes"
}

// releaseText describes a release step, which removes a clone, the record of an unfinished recovery, or both.
func releaseText(p Plan, r released) (before, then string) {
	if r.node == r.target {
		then = fmt.Sprintf("no record of an unfinished recovery is left on %s", r.target)
		if u, ok := p.uncompared(r.target); ok {
			return "NOT COMPARED: " + u.Why, then + "; run next: " + u.Remedy
		}
		return fmt.Sprintf("the unfinished recovery on %s concerns rows that the replays to other nodes also cover", r.target), then
	}
	then = fmt.Sprintf("no copied slot for %s is left on %s", r.target, r.node)
	if !slices.Contains(p.Survivors, r.target) {
		return fmt.Sprintf("the copied slot is left over from an earlier run, and %s is not part of this one", r.target), then
	}
	return fmt.Sprintf("any rows replayed on %s are verified", r.target),
		then + fmt.Sprintf(", and no record of an unfinished recovery on %s", r.target)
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
			fmt.Sprintf("%s no longer has the WAL of the transactions that %s is missing, but its tables have the resulting rows", l.Source, l.Target),
			fmt.Sprintf("the recovery is recorded on %s; its tables equal those of %s, and its replication origin for %s is at LSN %s", l.Target, l.Source, p.Node, l.To))
	}
	cloned := p.add(StepClone, l.Source, l.Target, []string{after},
		fmt.Sprintf("slot %s on %s holds the WAL that %s needs", l.Slot, l.Source, l.Target),
		fmt.Sprintf("the recovery is recorded on %s, and %s is a copy of the slot", l.Target, l.Clone))
	advanced := p.add(StepAdvance, l.Source, l.Target, []string{cloned},
		"the copied slot may begin long before the missing transactions",
		"the copied slot is at the latest LSN known to precede the missing transactions")
	return p.add(StepSubscribe, l.Source, l.Target, []string{advanced},
		fmt.Sprintf("%s has applied the transactions from %s up to LSN %s or later", l.Target, p.Node, l.From),
		fmt.Sprintf("%s has applied the transactions from %s up to LSN %s, each once and in order", l.Target, p.Node, l.To))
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
