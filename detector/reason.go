package detector

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// abstention says why an accused node is not declared failed; the zero value means that there is no such reason. condition is
// empty if the table of conditions has no row for the reason.
type abstention struct {
	condition Condition
	text      string
}

// verdict builds the Verdict for a node, with its explanation.
func (j *Judge) verdict(n *node, t tally, life Life, o abstention, now time.Time) Verdict {
	v := Verdict{
		Node: n.name, Life: life, Abstained: o != (abstention{}), Findings: j.findings(n, t, o, now),
		Episode: n.episode, Identity: n.identity(), Open: n.open, At: now,
		Evidence:   make([]Evidence, 0, len(t.fresh)),
		Maintained: j.maintained(n, now), Unwatched: n.unwatched && !n.open && life != LifeLeft, AgentSince: n.records[n.name].AgentSince,
		Failures: slices.Clone(n.failures), HoldDown: j.holdDown(n, now), Held: j.held(n, now),
	}
	if n.open {
		v.Identity = n.lost
	}
	v.Incarnation = Incarnation(v.Identity, v.Episode)
	for _, r := range t.fresh {
		v.Evidence = append(v.Evidence, r.sent(now))
	}
	v.Condition = j.condition(n, t, life)
	v.Reason = j.reason(t, v)
	if o.text != "" {
		v.Reason += "; " + o.text
	}
	if v.Held && n.open {
		v.Reason += "; " + heldReason(v)
	}
	return v
}

// condition is the one that the verdict shows.
func (j *Judge) condition(n *node, t tally, life Life) Condition {
	byRank := func(a, b record) int { return j.table.rank(a.Condition) - j.table.rank(b.Condition) }
	switch {
	case life == LifeLeft:
		return Leaving
	case life == LifeFailed && n.verdict.Life == LifeFailed:
		// Keep the condition that led to the failure, however the evidence changes while the node is down.
		return n.verdict.Condition
	case (life == LifeFailed || life == LifeSuspected) && len(t.accusing) > 0:
		return slices.MinFunc(t.accusing, byRank).Condition
	case len(t.refuting) > 0:
		return slices.MaxFunc(t.refuting, byRank).Condition
	default:
		return n.verdict.Condition
	}
}

// findings are the conditions that are reported to the operator, in the table's order.
func (j *Judge) findings(n *node, t tally, o abstention, now time.Time) []Condition {
	found := map[Condition]bool{
		AgentGone:   !n.missing.IsZero() && j.agentExpected(n, now) && (t.leave.Seq == 0 || n.unwatched),
		Partitioned: j.partitioned(t, now),
		o.condition: true,
		NoWitness:   len(j.voters) == 2 && j.rules.Quorum != QuorumHalf && len(t.accusing) > 0 && j.suspicious(t),
		Maintained:  j.maintained(n, now),
		Flapping:    j.holdDown(n, now) > 0,
	}
	for _, r := range t.fresh {
		found[r.Condition] = true
	}
	var out []Condition
	for _, m := range Conditions() {
		if m.Finding && found[m.Condition] {
			out = append(out, m.Condition)
		}
	}
	return out
}

// partitioned reports whether some members get answers from the node while others have had none for a while.
func (j *Judge) partitioned(t tally, now time.Time) bool {
	return j.refuted(t, j.votesNeeded(t), now) && slices.ContainsFunc(t.counted, func(r record) bool { return j.silenceCounts(r.Evidence) })
}

// reason says who saw what. It has no durations in it, so that it stays the
// same while nothing happens.
func (j *Judge) reason(t tally, v Verdict) string {
	var parts []string
	switch {
	case v.Life == LifeLeft:
		return j.table.text(Leaving)
	case len(t.refuting) > 0 && v.Life != LifeFailed:
		if v.Unwatched {
			parts = append(parts, "the agent is down")
		}
		if v.Life != LifeSuspected {
			parts = append(parts, "PostgreSQL answers the probes of "+observers(t.refuting))
		}
		if v.Life == LifeReturning {
			parts = append(parts, "it failed earlier and has not been accepted back yet")
		}
	case len(t.fresh) == 0:
		return "no recent probe results"
	}
	if len(t.accusing) > 0 {
		parts = append(parts, fmt.Sprintf("%s (%d of %d members, %d needed)",
			j.accusations(t.accusing), len(t.counted), len(j.voters), j.votesNeeded(t)))
	}
	if len(t.refuting) > 0 && v.Life == LifeSuspected {
		// The node may have died since these probes.
		parts = append(parts, "not confirmed by "+observers(t.refuting))
	}
	if len(parts) == 0 {
		return "the probe results do not show whether the node is up"
	}
	return strings.Join(parts, "; ")
}

// accusations groups the accusers by what they saw.
func (j *Judge) accusations(rs []record) string {
	var parts []string
	for _, m := range Conditions() {
		same := slices.DeleteFunc(slices.Clone(rs), func(r record) bool { return r.Condition != m.Condition })
		if len(same) > 0 {
			parts = append(parts, observers(same)+" saw that "+m.Text)
		}
	}
	if len(parts) == 0 {
		return observers(rs) + " accuse it"
	}
	return strings.Join(parts, ", ")
}

// observers lists the records' observers.
func observers(rs []record) string {
	names := make([]string, len(rs))
	for i, r := range rs {
		names[i] = r.Observer
	}
	return strings.Join(names, ", ")
}

// cutOff and the functions below make the abstentions. Their texts do not change with time.
func cutOff(heard, members, need int) abstention {
	text := fmt.Sprintf("this agent abstains: it is in contact with %d of %d members, itself included, and needs %d", heard, members, need)
	if members == 2 {
		text += ", which two members cannot have when one is gone: add a witness"
	}
	return abstention{Minority, text}
}

func paused() abstention {
	return abstention{Resumed, "this agent abstains: it was paused, and its reports may be stale"}
}

func maintenance(s Suspension) abstention {
	return abstention{Maintained, "the node will not be declared failed until " + s.Until.UTC().Format(time.RFC3339) + ": " + s.Text}
}

func tooEarly(grace time.Duration) abstention {
	return abstention{text: fmt.Sprintf("this agent abstains: no agent has seen the node up, and the startup grace of %s is not over", grace)}
}

func failingOver(grace time.Duration) abstention {
	return abstention{text: fmt.Sprintf("the node may be failing over to its standby, so it will not be declared failed for %s", grace)}
}

func heldReason(v Verdict) string {
	return fmt.Sprintf("it failed %d times recently, and counts as failed until it has answered for %s without a break",
		len(v.Failures), v.HoldDown)
}
