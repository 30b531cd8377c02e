package planner_test

import (
	"testing"
	"time"

	"healer/planner"
	"healer/topology"
)

// stoppedByDuplicate is a world in which n1 and n2 each fail at a row of the other.
func stoppedByDuplicate() planner.World {
	w := planner.World{
		Self: "n1", Agents: []string{"n1", "n2"}, Now: time.Unix(1000, 0),
		Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto, HealLinks: true}},
	}
	for i, name := range w.Agents {
		other := w.Agents[1-i]
		w.Lives = append(w.Lives, planner.Life{Node: name, State: planner.StateUp})
		w.Observation.Nodes = append(w.Observation.Nodes, topology.NodeState{
			Name: name, Reachable: true, Flushed: 100, Subscriptions: []topology.Subscription{{Name: "s", Provider: other, Enabled: true, Progress: 10}},
		})
		w.Flows = append(w.Flows, topology.Flow{
			Provider: other, Subscriber: name, State: topology.FlowFailing, Since: w.Now, Cause: topology.Cause{Kind: topology.CauseDuplicateKey, LSN: 20},
		})
	}
	return w
}

func TestWhenDuplicatesAreSettled(t *testing.T) {
	t.Parallel()
	first := planner.Decide(stoppedByDuplicate()).Links
	if len(first) != 1 || len(first[0].Plan.Links) != 2 || !first[0].Run {
		t.Fatalf("want one plan for both links: %+v", first)
	}
	id := first[0].Plan.ID
	hold := func(w *planner.World) {
		sub := &w.Observation.Nodes[0].Subscriptions[0]
		sub.Enabled, sub.Progress, sub.Asked, sub.Takeover = false, 30, 31, topology.Takeover{Cause: topology.CauseDuplicateKey, From: 10}
	}
	for name, c := range map[string]struct {
		change func(*planner.World)
		want   string
	}{
		"report":        {func(w *planner.World) { w.Orders.Policy.HealLinks = false }, "no plan"},
		"observe":       {func(w *planner.World) { w.Orders.Policy.Mode = planner.ModeObserve }, "mode_observe"},
		"advise":        {func(w *planner.World) { w.Orders.Policy.Mode = planner.ModeAdvise }, "mode_advise"},
		"paused":        {func(w *planner.World) { w.Orders.Paused = []string{"n2"} }, "paused"},
		"maintenance":   {func(w *planner.World) { w.Orders.Policy.Maintenance = []string{"n2"} }, "in_maintenance"},
		"another agent": {func(w *planner.World) { w.Self = "n2" }, "waits"},
		"just failed":   {func(w *planner.World) { w.LinkAttempts = planner.Attempts{id: {Next: w.Now.Add(time.Second)}} }, "waits"},
		"lost":          {func(w *planner.World) { w.Lives[1].State = planner.StateFailed }, "no plan"},
		"rejoin":        {func(w *planner.World) { w.Lives[1].State = planner.StateReturning }, "no plan"},
		"stuck rejoin":  {func(w *planner.World) { w.Lives[1].State, w.Now = planner.StateReturning, w.Now.Add(time.Minute) }, "runs"},
		"old diagnosis": {func(w *planner.World) { w.Flows[0].Cause.LSN, w.Flows[1].Cause.LSN = 5, 5 }, "no plan"},
		"held":          {hold, "runs"},
		"held, paused":  {func(w *planner.World) { hold(w); w.Orders.Paused = []string{"n2"} }, "paused"},
		"held, report":  {func(w *planner.World) { hold(w); w.Orders.Policy.HealLinks = false }, "no plan"},
		"approved": {func(w *planner.World) {
			w.Orders.Policy.Mode, w.Orders.Approved = planner.ModeAdvise, map[string][]string{id: {first[0].Plan.Shape()}}
		}, "runs"},
		"begun": {func(w *planner.World) {
			w.Orders.Policy.HealLinks, w.Orders.Paused = false, []string{""}
			sub := &w.Observation.Nodes[0].Subscriptions[0]
			sub.Enabled, sub.Progress, sub.Takeover = false, 30, topology.Takeover{Cause: topology.CauseDuplicateKey, From: 10}
		}, "runs"},
	} {
		w, got := stoppedByDuplicate(), "waits"
		c.change(&w)
		switch cases := planner.Decide(w).Links; {
		case len(cases) == 0:
			got = "no plan"
		case cases[0].Plan.ID != id:
			got = "another plan"
		case cases[0].Run:
			got = "runs"
		case cases[0].Refusal != nil:
			got = string(cases[0].Refusal.Reason)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestWhenMarkedDuplicatesAreSettled(t *testing.T) {
	t.Parallel()
	lose := func(w *planner.World) {
		w.Lives[1].State, w.Observation.Nodes[1] = planner.StateFailed, topology.NodeState{Name: "n2"}
		w.Observation.Nodes[0].Subscriptions[0].Enabled = false
	}
	report := func(w *planner.World) { w.Orders.Policy.HealLinks = false }
	for _, c := range []struct {
		name   string
		state  topology.DuplicateState
		change func(*planner.World)
		want   string
	}{
		{"open", topology.DuplicateOpen, func(*planner.World) {}, "runs"},
		{"asked", topology.DuplicateAsked, func(*planner.World) {}, "no plan"},
		{"report", topology.DuplicateOpen, report, "no plan"},
		{"report, but begun", topology.DuplicateMerging, report, "runs"},
		{"paused", topology.DuplicateOpen, func(w *planner.World) { w.Orders.Paused = []string{"n2"} }, "paused"},
		{"maintenance", topology.DuplicateOpen, func(w *planner.World) { w.Orders.Policy.Maintenance = []string{"n2"} }, "in_maintenance"},
		{"a link is held", topology.DuplicateOpen, func(w *planner.World) { w.Observation.Nodes[1].Subscriptions[0].Enabled = false }, "no plan"},
		{"a node is lost", topology.DuplicateMerging, lose, "runs"},
		{"it waits for that node", topology.DuplicateMerged, lose, "no plan"},
		{"which is back", topology.DuplicateMerged, func(*planner.World) {}, "runs"},
	} {
		w, got := stoppedByDuplicate(), "waits"
		w.Flows, w.Observation.Nodes[0].Duplicates = nil, []topology.Duplicate{{State: c.state, Nodes: [2]string{"n1", "n2"}}}
		c.change(&w)
		switch cases := planner.Decide(w).Links; {
		case len(cases) == 0:
			got = "no plan"
		case cases[0].Run:
			got = "runs"
		case cases[0].Refusal != nil:
			got = string(cases[0].Refusal.Reason)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestALinkThatARejoinHasTakenOverIsLeftToIt(t *testing.T) {
	t.Parallel()
	w := stoppedByDuplicate()
	w.Flows, w.Lives[1].State = nil, planner.StateReturning
	sub := &w.Observation.Nodes[0].Subscriptions[0]
	sub.Enabled, sub.Takeover = false, topology.Takeover{Cause: topology.CauseDuplicateKey, From: 10}
	w.Lives = append(w.Lives, planner.Life{Node: "n3", State: planner.StateUp})
	w.Observation.Nodes = append(w.Observation.Nodes, topology.NodeState{
		Name: "n3", Reachable: true, Fences: []topology.Fence{{Origin: "n2"}},
		Subscriptions: []topology.Subscription{{Name: "s", Provider: "n2", Worker: topology.WorkerNone}},
	})
	if cases := planner.Decide(w).Links; len(cases) > 0 {
		t.Errorf("while n3 is fenced off from n2: %+v", cases[0].Refusal)
	}
	w.Observation.Nodes[2].Fences = nil
	if cases := planner.Decide(w).Links; len(cases) != 1 || !cases[0].Run {
		t.Errorf("after the last fence nobody goes on with the link: %+v", cases)
	}
}
