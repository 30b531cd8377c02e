package planner

import (
	"fmt"
	"strings"
)

// Explain formats the plan for an operator: what it is about, the facts behind it, and its steps in order with their
// dependencies.
func Explain(p Plan) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s in cluster %s\n", p.title(), p.Cluster)
	fmt.Fprintf(&b, "plan %s\n", p.ID)
	if len(p.Left) > 0 {
		fmt.Fprintf(&b, "also behind, and not healed by this plan: %s\n", strings.Join(p.Left, ", "))
	}
	for _, l := range p.LeftOut {
		r := Reason(l.Reason)
		elsewhere := r == NotAsked || r == NotCompared || (r == NodeUnreachable && !p.Empty())
		if !elsewhere {
			fmt.Fprintf(&b, "LEFT OUT: %s (%s): %s\n  remedy: %s\n", l.Node, l.Reason, l.Why, l.Remedy)
		}
	}
	if p.Empty() {
		b.WriteString("nothing to do\n")
		return b.String()
	}
	if p.Because != "" {
		fmt.Fprintf(&b, "the node is up, but: %s\n", p.Because)
	}
	for _, f := range p.Links {
		fmt.Fprintf(&b, "%s -> %s (%s): %s\n", f.Provider, f.Subscriber, f.Cause.Kind, f.Cause.Detail)
	}
	if len(p.Survivors) > 0 && p.Kind != Link && p.Kind != Schema {
		fmt.Fprintf(&b, "survivors: %s\n", strings.Join(p.Survivors, ", "))
	}
	if len(p.Survivors) == 1 && len(p.Left) == 0 && len(p.Lanes) == 0 && p.Kind == Recovery {
		fmt.Fprintf(&b, "only %s subscribes to %s: there is nothing to replay, and the server that returns as %s is checked before it rejoins", p.Survivors[0], p.Node, p.Node)
	}
	if len(p.Absent) > 0 {
		fmt.Fprintf(&b, "not answering, will be healed later: %s", strings.Join(p.Absent, ", "))
	}
	if len(p.Unsettled) > 0 {
		fmt.Fprintf(&b, "also failed, and the subscriptions to it are still enabled: %s; if it turns out to be up, "+
			"its deletions may still arrive, so this recovery stays open and the rows are compared once more",
			strings.Join(p.Unsettled, ", "))
	}
	if text := p.UnsentText(p.Node); text != "" {
		fmt.Fprintf(&b, "%s\n", text)
	}
	if !p.Fenced {
		b.WriteString("estimated, until every surviving node has stopped replicating from the failed node:\n")
	}
	if p.Watermark > 0 {
		fmt.Fprintf(&b, "highest applied LSN: %s\n", p.Watermark)
	}
	if p.Source != "" {
		fmt.Fprintf(&b, "source: %s\n", p.Source)
	}
	for _, l := range p.Lanes {
		if l.Rows {
			fmt.Fprintf(&b, "gap: %s gets the missing changes in (%s, %s] from %s as ROWS, NOT TRANSACTIONS: their WAL is no longer available\n",
				l.Target, l.From, l.To, l.Source)
			continue
		}
		fmt.Fprintf(&b, "gap: %s gets (%s, %s] from %s, slot %s, copied as %s\n", l.Target, l.From, l.To, l.Source, l.Slot, l.Clone)
	}
	if p.Foreseen != nil {
		fmt.Fprintf(&b, "as things stand, the missing transactions cannot be replayed after the subscriptions are disabled (%s): %s\n  remedy: %s\n",
			p.Foreseen.Reason, p.Foreseen.Why, p.Foreseen.Remedy)
	}
	explainRemovals(&b, p)
	b.WriteString("steps:\n")
	number := map[string]int{}
	for i, s := range p.Steps {
		number[s.ID] = i + 1
		fmt.Fprintf(&b, "%3d. %s%s\n       %s\n", i+1, s.title(), waits(s, number), s.Then)
	}
	return b.String()
}

func explainRemovals(b *strings.Builder, p Plan) {
	if p.Unverified != "" {
		fmt.Fprintf(b, "its recovery is NOT VERIFIED: %s\n", p.Unverified)
	}
	for _, o := range p.Removes {
		fmt.Fprintf(b, "removes from %s: %s %s\n", o.Node, o.Kind, o.Name)
	}
	for _, o := range p.Idle {
		fmt.Fprintf(b, "leaves on %s: slot %s, which is inactive\n", o.Node, o.Name)
	}
}

// title is a step's kind and the servers it acts on.
func (s Step) title() string {
	t := string(s.Kind)
	if s.Node != "" {
		t += " " + s.Node
	}
	if s.Target != "" && s.Target != s.Node {
		t += " -> " + s.Target
	}
	return t
}

// waits names the steps that must be done before s, by their numbers.
func waits(s Step, number map[string]int) string {
	if len(s.After) == 0 {
		return ""
	}
	var n []string
	for _, id := range s.After {
		n = append(n, fmt.Sprint(number[id]))
	}
	return ", after " + strings.Join(n, ", ")
}

// Summary says in one line what the plan is to do.
func (p Plan) Summary() string {
	var parts []string
	for _, l := range p.Lanes {
		parts = append(parts, fmt.Sprintf("%s gets the transactions of %s in LSN range (%s, %s] from %s", l.Target, p.Node, l.From, l.To, l.Source))
	}
	switch {
	case p.Kind == Link:
		return "the " + p.title()
	case p.Kind == Schema:
		return fmt.Sprintf("the %s is applied to %s", p.title(), strings.Join(p.Survivors, ", "))
	case len(parts) > 0:
		return strings.Join(parts, ", ")
	case p.Kind == Readmit:
		return fmt.Sprintf("the rows of %s and %s are reconciled, and replication between them resumes", p.Node, strings.Join(p.Survivors, ", "))
	case p.Kind == Rebuild:
		return fmt.Sprintf("%s gets a fresh copy of the data from %s, and rejoins", p.Node, p.Source)
	case p.Kind == Add:
		return fmt.Sprintf("%s gets a copy of the data from %s, and starts replicating with %s", p.Node, p.Source, strings.Join(p.Survivors, ", "))
	case p.Kind == Drop:
		return fmt.Sprintf("%s is removed from %s", p.Node, strings.Join(p.Survivors, ", "))
	case p.compares():
		return fmt.Sprintf("all rows of %s and %s are compared, and made equal", p.Node, strings.Join(p.Survivors, ", "))
	case p.Kind == Rejoin:
		return fmt.Sprintf("replication from %s to %s resumes", p.Node, strings.Join(p.Survivors, ", "))
	default:
		return fmt.Sprintf("replication from %s is disabled on %s, and their rows are compared", p.Node, strings.Join(p.Survivors, ", "))
	}
}
