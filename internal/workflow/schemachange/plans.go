package schemachange

import (
	"fmt"
	"slices"
	"strings"

	"healer/events"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/topology"
)

// Planned is a plan together with the work that it carries out.
type Planned struct {
	planner.Case
	Work agreed.Work
}

// Followers returns the nodes that the plan is to make like the primary. There are none if Healer has to change the primary as well,
// because it has then taken over without something that another node has.
func (p Planned) Followers(q agreed.Question) []string {
	changes := func(node string) bool {
		return len(q.Now[node].Marks) > 0 || slices.ContainsFunc(p.Work.Targets, func(t agreed.TargetWork) bool { return t.Node == node })
	}
	if q.Now[q.Primary].Schema == nil || changes(q.Primary) || len(p.Work.Targets) > 0 && p.Work.Origin != q.Primary {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(q.Sound), func(node string) bool { return !changes(node) })
}

// Plans makes the plans for a decision, in order. If any changes are left to an operator, the last plan is empty and its refusal
// lists them. Plans is pure.
func Plans(w planner.World, d agreed.Decision, q agreed.Question) (out []Planned) {
	sound := slices.DeleteFunc(slices.Clone(q.Sound), func(node string) bool { return q.Now[node].Schema == nil })
	begun := planner.SchemaBegun(w.Observation, sound)
	plan := func(work agreed.Work) {
		s := planner.SchemaWork{Sound: sound, Rows: d.Unfinished || begun}
		for _, l := range work.Targets {
			s.Rows = s.Rows || concernRows(l.Changes)
			s.Followers = append(s.Followers, planner.SchemaFollower{
				Node: l.Node, Shape: statements(l.Changes, ddl.Prepare, ddl.Shape), Build: statements(l.Changes, ddl.Build), Drop: statements(l.Changes, ddl.Drop),
			})
		}
		t := s.Trigger(work.Origin)
		if fresh := unfinished(q); len(work.Targets) == 0 && len(fresh) > 0 && InDoubt(q) != nil {
			// A plan that reports rows whose correct values are unknown (see doubts.go) backs off for minutes. Give new work
			// another identity, so that it does not have to wait for that.
			t.Incarnation = events.Hash(append(fresh, t.Incarnation)...)
		}
		out = append(out, Planned{w.SchemaCase(t), work})
	}
	for _, work := range d.Works {
		plan(work)
	}
	if begun || d.Unfinished && len(out) == 0 {
		plan(agreed.Work{Origin: sound[0], Schema: q.Now[sound[0]].Schema})
	}
	if len(d.Left) > 0 {
		c := w.SchemaCase(planner.SchemaWork{}.Trigger(d.Left[0].Origin))
		c.Refusal = refusal(d.Left)
		out = append(out, Planned{Case: c})
	}
	return out
}

// unfinished lists the transactions that have left records of unfinished schema work on the servers, if a plan can do that work
// now.
func unfinished(q agreed.Question) (out []string) {
	for _, node := range q.Sound {
		for _, m := range q.Now[node].Marks {
			if !isDoubt(m) && slices.Contains(q.Sound, m.Peer) {
				out = append(out, fmt.Sprint(node, " ", m.XID))
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(out)))
}

// Outdated reports whether a link between two healthy nodes has stopped at a row that was written under a table definition which
// no node has any more. A schema plan must then run and apply such rows itself, even if the schemas are equal and the servers
// have no record of an unfinished schema change.
func Outdated(w planner.World, q agreed.Question) bool {
	return slices.ContainsFunc(w.Flows, func(f topology.Flow) bool {
		n, _ := w.Observation.Node(f.Subscriber)
		sub, _ := n.From(f.Provider)
		sound := func(node string) bool { return slices.Contains(q.Sound, node) && q.Now[node].Schema != nil }
		return linkheal.Outdated(f) && f.Cause.LSN >= sub.Progress && sound(f.Provider) && sound(f.Subscriber)
	})
}

// Awaited reports whether planning should wait for a reachable node that can probably receive the schema change soon: its agent
// is restarting, the detector has no verdict on it yet, or its schema has not been read. A plan without that node would leave the
// links to it stopped. Also, for the rows that the node writes meanwhile, it would be unknown whether their values have a changed
// column's old or new meaning (see doubts.go).
func Awaited(w planner.World, q agreed.Question) bool {
	targets, _ := w.SchemaRoles()
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		if slices.Contains(targets, n.Name) {
			return q.Now[n.Name].Schema == nil
		}
		judged := []planner.State{planner.StateUp, planner.StateReturning, planner.StateFailed}
		return n.Reachable && !slices.Contains(judged, w.State(n.Name)) && !slices.Contains(w.Orders.Policy.Maintenance, n.Name)
	})
}

func statements(all []ddl.Change, stages ...ddl.Stage) (out []string) {
	for _, c := range at(all, stages...) {
		out = append(out, c.SQL...)
	}
	return out
}

// concernRows reports whether any of the changes can affect whether a replicated row can be applied.
func concernRows(all []ddl.Change) bool {
	kinds := []catalog.Kind{catalog.Schema, catalog.Table, catalog.Column, catalog.Constraint, catalog.Attachment}
	return slices.ContainsFunc(all, func(c ddl.Change) bool {
		return slices.Contains(kinds, c.Object().Kind) || len(c.Along) > 0 || c.Op == ddl.Rename && c.Object().Kind == catalog.EnumValue
	})
}

// CodeManual is the reason of a refusal that lists changes which are left to an operator.
const CodeManual = "schema_manual"

// refusal lists the first few changes that are left to an operator.
func refusal(left []agreed.Left) *planner.Refusal {
	const most, longest = 4, 300
	var parts []string
	for _, l := range left[:min(len(left), most)] {
		part := fmt.Sprintf("%s, made on %s, was not applied on %s: %s", l.Change, l.Origin, l.Node, l.Problem)
		if sql := strings.Join(strings.Fields(strings.Join(l.SQL, "; ")), " "); sql != "" {
			part += fmt.Sprintf(" (%.*s)", longest, sql)
		}
		parts = append(parts, part)
	}
	if len(left) > most {
		parts = append(parts, fmt.Sprintf("and %d more", len(left)-most))
	}
	remedy := "make the schemas equal by hand: healer schema diff shows the statements"
	if slices.ContainsFunc(left, func(l agreed.Left) bool { return l.Stage != ddl.Manual }) {
		remedy += "; if the drops are intended: healer schema sync --dry-run"
	}
	return &planner.Refusal{Reason: CodeManual, Node: left[0].Node, Why: strings.Join(parts, "; "), Remedy: remedy}
}
