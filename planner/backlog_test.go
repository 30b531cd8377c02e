package planner_test

import (
	"slices"
	"testing"

	"healer/planner"
	"healer/topology"
)

// n1 has a slot for n2, which has confirmed its log up to 0/10.
func twoLive() planner.World {
	reads := func(from string) []topology.Subscription {
		return []topology.Subscription{{Provider: from, Enabled: true}}
	}
	w := planner.World{
		Self: "n1", Agents: []string{"n1", "n2"}, Lives: []planner.Life{{Node: "n1", State: planner.StateUp}, {Node: "n2", State: planner.StateUp}},
		Observation: topology.Observation{Cluster: "app", Nodes: []topology.NodeState{
			{Name: "n1", Reachable: true, Subscriptions: reads("n2"), Slots: []topology.Slot{{Kind: topology.SlotMesh, To: "n2", Confirmed: 0x10}}},
			{Name: "n2", Reachable: true, Subscriptions: reads("n1")},
		}},
	}
	w.Orders.Policy.Mode = planner.ModeAuto
	return w
}

func behind(w *planner.World) { w.Behind = []planner.Direction{{Provider: "n1", Subscriber: "n2"}} }

func oneWriter(state topology.FlowState) func(*planner.World) {
	return func(w *planner.World) {
		w.InOrder, w.Flows = w.Behind, topology.Flows{{Provider: "n1", Subscriber: "n2", State: state}}
	}
}

func markedFrom(position string) func(*planner.World) {
	return func(w *planner.World) {
		w.Observation.Nodes[0].Owed = []topology.Owed{{Node: "n2", Origin: "n2", Rows: topology.DelayedRows + position}}
	}
}

// A link that falls behind is marked once, and its backlog is compared only when no barrier would wait for a link.
func TestBacklogOfALink(t *testing.T) {
	t.Parallel()
	type change = func(*planner.World)
	for name, c := range map[string]struct {
		changes          []change
		marked, compared bool
	}{
		"all flows":             {},
		"behind":                {changes: []change{behind}, marked: true},
		"one writer":            {changes: []change{behind, oneWriter(topology.FlowLagging)}},
		"one writer, stalled":   {changes: []change{behind, oneWriter(topology.FlowStalled)}, marked: true},
		"one writer, disabled":  {changes: []change{behind, func(w *planner.World) { w.InOrder = w.Behind }}, marked: true},
		"behind in a pause":     {changes: []change{behind, func(w *planner.World) { w.Orders.Paused = []string{""} }}, marked: true},
		"behind in advise":      {changes: []change{behind, func(w *planner.World) { w.Orders.Policy.Mode = planner.ModeAdvise }}},
		"another agent's":       {changes: []change{behind, func(w *planner.World) { w.Self = "n2" }}},
		"its agent is gone":     {changes: []change{behind, func(w *planner.World) { w.Self, w.Agents = "n2", []string{"n2"} }}, marked: true},
		"marked, and slow":      {changes: []change{behind, markedFrom("0/8")}},
		"stuck after a restart": {changes: []change{markedFrom("0/10")}},
		"caught up":             {changes: []change{markedFrom("0/8")}, compared: true},
		"the way back is disabled": {changes: []change{markedFrom("0/8"), func(w *planner.World) {
			w.Observation.Nodes[0].Subscriptions[0].Enabled = false
		}}},
	} {
		w := twoLive()
		for _, change := range c.changes {
			change(&w)
		}
		var want []planner.Backlog
		if c.marked {
			want = []planner.Backlog{{Node: "n2", On: "n1", From: 0x10, Delayed: true}}
		}
		if got := planner.Decide(w).Chores.Backlogs; !slices.Equal(got, want) {
			t.Errorf("%s: marks %v, want %v", name, got, want)
		}
		if got := w.Triggers(); (len(got) > 0) != c.compared {
			t.Errorf("%s: plans for %v", name, got)
		}
	}
}

// Events of one id are published only once.
func TestEachDelayHasAPlanOfItsOwn(t *testing.T) {
	t.Parallel()
	id := func(position string) string {
		w := twoLive()
		markedFrom(position)(&w)
		return w.Triggers()[0].PlanID("app")
	}
	if id("0/4") == id("0/8") {
		t.Error("two delays share an id")
	}
}
