package planner_test

import (
	"strings"
	"testing"

	"healer/planner"
	"healer/topology"
)

func schemaWorld() planner.World {
	w := planner.World{Self: "n1", Agents: []string{"n1"}, Memory: map[string]topology.Memory{}, Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto}}}
	for _, name := range []string{"n1", "n2", "n3"} {
		w.Lives = append(w.Lives, planner.Life{Node: name, State: planner.StateUp})
		w.Observation.Nodes = append(w.Observation.Nodes, topology.NodeState{Name: name, Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n2", Enabled: true}}})
	}
	return w
}

func TestWhoMayChangeSchemas(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, want string
		change     func(w *planner.World, n1, n3 *topology.NodeState)
	}{
		{"all up", "n1 n2 n3 / n1 n2 n3", func(*planner.World, *topology.NodeState, *topology.NodeState) {}},
		{"down", "n1 n2 / n1 n2", func(_ *planner.World, _, n3 *topology.NodeState) { n3.Reachable = false }},
		{"a standby", "n1 n2 / n1 n2", func(_ *planner.World, _, n3 *topology.NodeState) { n3.InRecovery = true }},
		{"in maintenance", "n1 n2 / n1 n2", func(w *planner.World, _, _ *topology.NodeState) { w.Orders.Policy.Maintenance = []string{"n3"} }},
		{"fenced off", "n1 n2 n3 / n1 n2", func(_ *planner.World, n1, _ *topology.NodeState) { n1.Fences = []topology.Fence{{Origin: "n3"}} }},
		{"without links", "n1 n2 / n1 n2", func(_ *planner.World, _, n3 *topology.NodeState) { n3.Subscriptions = nil }},
		{"being rebuilt", "n1 n2 / n1 n2", func(_ *planner.World, n1, _ *topology.NodeState) {
			n1.Bars = []topology.Bar{{Node: "n3", Reason: topology.BarRebuild}}
		}},
		{"promoted", "n1 n2 n3 / n1 n2", func(w *planner.World, _, n3 *topology.NodeState) {
			n3.Identity, w.Memory["n3"] = topology.Identity{SystemID: 7, Timeline: 2}, topology.Memory{Identity: topology.Identity{SystemID: 7, Timeline: 1}}
		}},
	} {
		w := schemaWorld()
		c.change(&w, &w.Observation.Nodes[0], &w.Observation.Nodes[2])
		followers, sound := w.SchemaRoles()
		if got := strings.Join(followers, " ") + " / " + strings.Join(sound, " "); got != c.want {
			t.Errorf("%s: followers / authors are %s, want %s", c.name, got, c.want)
		}
	}
}

func TestSchemaPlanObeysOrders(t *testing.T) {
	t.Parallel()
	work := planner.SchemaWork{Sound: []string{"n1", "n2", "n3"}, Rows: true, Followers: []planner.SchemaFollower{
		{Node: "n2", Shape: []string{"ALTER TABLE t ADD d int"}, Build: []string{"CREATE INDEX"}, Drop: []string{"ALTER TABLE t DROP c"}},
	}}
	w := schemaWorld()
	c := w.SchemaCase(work.Trigger("n1"))
	var kinds []string
	for i, s := range c.Plan.Steps {
		kinds = append(kinds, string(s.Kind))
		if i > 0 && s.After[0] != c.Plan.Steps[i-1].ID {
			t.Errorf("%s does not wait for the step before it", s.Kind)
		}
	}
	if got := strings.Join(kinds, " "); !c.Run || got != "reserve schema catch_up copy values build remove release" {
		t.Errorf("runs: %v, with the steps %s", c.Run, got)
	}
	refused := func(want planner.Reason) {
		t.Helper()
		if c := w.SchemaCase(work.Trigger("n1")); c.Run != (want == "") || want != "" && c.Refusal.Reason != want {
			t.Errorf("runs: %v, refused by %v; want %q", c.Run, c.Refusal, want)
		}
	}
	w.Orders.Paused = []string{"n2"}
	refused(planner.IsPaused)
	w.Orders.Paused, w.Orders.Policy.Mode = nil, planner.ModeObserve
	refused(planner.ModeObserves)
	w.Orders.Policy.Mode = planner.ModeAdvise
	refused(planner.ModeAdvises)
	w.Orders.Approved = map[string][]string{c.Plan.ID: {c.Plan.Shape()}}
	refused("")
	work.Followers[0].Drop = []string{"DROP TABLE t"}
	refused(planner.ModeAdvises)
}
