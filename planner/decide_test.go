package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"healer/planner"
	"healer/topology"
)

// parseWorld reads the command `decide` of a golden test: the states of the nodes (up if not
// given), the operators' orders, and what an earlier decision asked to read.
func parseWorld(t *testing.T, d *datadriven.TestData) planner.World {
	t.Helper()
	w := planner.World{
		Self: "n1", Observation: parseMesh(t, d.Input), Memory: map[string]topology.Memory{}, Now: time.Unix(1000, 0),
		Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto}, Approved: map[string][]string{}},
	}
	states := map[string]planner.State{}
	reads := 0
	var checked []string
	for _, a := range d.CmdArgs {
		switch a.Key {
		case "self":
			w.Self = a.Vals[0]
		case "failed", "left", "returning":
			for _, n := range a.Vals {
				states[n] = planner.State(a.Key)
			}
		case "maintenance":
			w.Orders.Policy.Maintenance = a.Vals
		case "mode":
			w.Orders.Policy.Mode = planner.Mode(a.Vals[0])
		case "paused":
			w.Orders.Paused = append([]string{}, a.Vals...)
		case "cancelled":
			w.Orders.Cancelled = a.Vals
		case "readmit":
			w.Orders.Policy.Readmit = true
		case "approved", "stopped", "stuck": // see orderReadmission and withStuckRecoveries
		case "checked": // node, then "sound", "lacking" or the nodes that were not asked
			checked = a.Vals
		case "reads":
			reads = number(t, a.Vals[0])
		default:
			t.Fatalf("nobody understands argument %q", a.Key)
		}
	}
	for _, n := range w.Observation.Nodes {
		state, ok := states[n.Name]
		if !ok {
			state = planner.StateUp
		}
		w.Lives = append(w.Lives, planner.Life{Node: n.Name, State: state, Incarnation: n.Name + ".1"})
		w.Memory[n.Name] = topology.Memory{Identity: identity(n.Name)}
		if state != planner.StateFailed {
			w.Agents = append(w.Agents, n.Name)
		}
	}
	if checked != nil {
		withProof(w, checked[0], checked[1:])
	}
	if d.HasArg("stuck") {
		w = withStuckRecoveries(w)
	}
	inspected := w.Observation // only a reading shows the tables
	w.Observation.Nodes = slices.Clone(inspected.Nodes)
	for i := range w.Observation.Nodes {
		w.Observation.Nodes[i].Schema = nil
	}
	for range reads {
		w.Seen = answered(w, inspected)
	}
	return orderReadmission(w, d)
}

// withStuckRecoveries lets each recovery have just failed for a reason that needs an operator.
func withStuckRecoveries(w planner.World) planner.World {
	w.Notes = planner.Notes{Lost: w.Lost(), Attempts: planner.Attempts{}}
	for _, t := range w.Triggers() {
		t.Kind = planner.Recovery
		w.Notes.Attempts.Failed(t.PlanID("app"), false, w.Now)
	}
	return w
}

// orderReadmission approves the readmission that the world has, or lets it have stopped for a person.
func orderReadmission(w planner.World, d *datadriven.TestData) planner.World {
	for _, c := range planner.Decide(w).Cases {
		switch r := c.Readmission; {
		case r == nil:
		case d.HasArg("approved"):
			w.Orders.Approved[r.Plan.ID] = []string{r.Plan.Shape()}
		case d.HasArg("stopped"):
			w.Stopped = map[string]planner.Refusal{r.Plan.ID: {Reason: "rows_undecided"}}
		}
	}
	return w
}

func withProof(w planner.World, node string, found []string) {
	n, _ := w.Observation.Node(node)
	m := w.Memory[node]
	m.Proof = topology.Proof{Of: n.Identity, Promoted: n.Identity.Timeline > 1}
	switch found[0] {
	case "sound":
	case "lacking":
		m.Proof.Lacks = "lacks a transaction"
	default:
		m.Proof.Unasked = found
	}
	w.Memory[node] = m
}

// answered is what an agent has read when it decides again.
func answered(w planner.World, inspected topology.Observation) map[string]planner.Seen {
	seen := map[string]planner.Seen{}
	for _, c := range planner.Decide(w).Cases {
		if c.Read != "" {
			seen[c.Trigger.PlanID("app")] = planner.Seen{Observation: inspected, Identity: true, Tables: c.Read == planner.ReadTables}
		}
	}
	return seen
}

// explainDecision is a decision as the golden files show it.
func explainDecision(w planner.World) string {
	d, b := planner.Decide(w), strings.Builder{}
	verb := "shows"
	if d.Acts {
		verb = "acts"
	}
	fmt.Fprintf(&b, "%s %s\n", w.Self, verb)
	for _, node := range d.Admit {
		fmt.Fprintf(&b, "admit %s\n", node)
	}
	for _, c := range d.Chores.Checks {
		fmt.Fprintf(&b, "check %s, which was on timeline %d\n", c.Node, c.Timeline)
	}
	for _, node := range d.Chores.Proven {
		fmt.Fprintf(&b, "mark %s as proven\n", node)
	}
	for _, node := range w.Observation.Names() {
		if f, unproven := w.Doubt(node); unproven {
			fmt.Fprintf(&b, "%s: %s\n", node, f.Detail)
		}
	}
	for _, node := range d.Over {
		fmt.Fprintf(&b, "the cancellation of %s is over\n", node)
	}
	for _, c := range d.Cases {
		if c.Unfinished != nil {
			fmt.Fprintf(&b, "%s of %s: %s\n", c.Unfinished.Plan.Kind, c.Trigger.Node, c.Unfinished.Refusal.Reason)
		}
		fmt.Fprintf(&b, "%s of %s: %s\n", c.Trigger.Kind, c.Trigger.Node, outcome(c))
	}
	return b.String()
}

func outcome(c planner.Case) string {
	var out []string
	for _, l := range c.Release {
		what := "clone " + l.Clone
		if l.Clone == "" {
			what = "gap mark"
		}
		out = append(out, "release the "+what+" on "+l.Node)
	}
	if c.Read != "" {
		out = append(out, "read "+string(c.Read))
	}
	if len(c.Bar) > 0 {
		out = append(out, "bar it on "+strings.Join(c.Bar, ", "))
	}
	if c.Readmit {
		out = append(out, "make all rows equal")
	}
	if _, r := c.Shown(); r != nil {
		out = append(out, fmt.Sprintf("refused as %s: %s", r.Reason, r.Why))
	}
	if c.Refusal == nil && !c.Plan.Empty() && c.Read == "" {
		verb := "planned: "
		if c.Run {
			verb = "run "
		}
		var steps []string
		for _, s := range c.Plan.Steps {
			if !slices.Contains(steps, string(s.Kind)) {
				steps = append(steps, string(s.Kind))
			}
		}
		out = append(out, verb+strings.Join(steps, ", "))
	}
	if len(out) == 0 {
		return "nothing to do"
	}
	return strings.Join(out, "; ")
}
