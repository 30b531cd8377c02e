package reconcile

import (
	"errors"
	"testing"

	"healer/planner"
	"healer/topology"
)

func TestWhatYieldsToADeployment(t *testing.T) {
	t.Parallel()
	running := func(steps ...planner.StepKind) planner.Case {
		c := planner.Case{Run: true}
		for _, kind := range steps {
			c.Plan.Steps = append(c.Plan.Steps, planner.Step{Kind: kind})
		}
		return c
	}
	from := func(provider string) planner.Case {
		return planner.Case{Run: true, Plan: planner.Plan{Links: topology.Flows{{Provider: provider, Subscriber: "n1"}}}}
	}
	d := planner.Decision{
		Cases: []planner.Case{running(planner.StepCompare), running(planner.StepUnfence, planner.StepCompare)},
		Links: []planner.Case{from("n2"), from("n3")},
	}
	postponeComparisonPlans(d)
	postponeNewLinkPlans(topology.Observation{Nodes: []topology.NodeState{{Name: "n1", Subscriptions: []topology.Subscription{
		{Provider: "n2"}, {Provider: "n3", Takeover: topology.Takeover{Cause: topology.CauseDuplicateKey}},
	}}}}, d)
	if d.Cases[0].Run || !d.Cases[1].Run {
		t.Errorf("a comparison runs: %t, a rejoin: %t", d.Cases[0].Run, d.Cases[1].Run)
	}
	if d.Links[0].Run || !d.Links[1].Run {
		t.Errorf("a link is taken over: %t, one that was is healed: %t", d.Links[0].Run, d.Links[1].Run)
	}
}

func TestComparisonMakesWayForANewGap(t *testing.T) {
	t.Parallel()
	observed := func(n2, n3 topology.LSN, fences ...topology.Fence) topology.Observation {
		survivor := func(name string, progress topology.LSN) topology.NodeState {
			subs := []topology.Subscription{{Provider: "n1", Progress: progress}}
			return topology.NodeState{Name: name, Reachable: true, Subscriptions: subs, Fences: fences}
		}
		return topology.Observation{Nodes: []topology.NodeState{{Name: "n1"}, survivor("n2", n2), survivor("n3", n3)}}
	}
	fence := topology.Fence{Origin: "n1"}
	for name, c := range map[string]struct {
		planned, now topology.Observation
		want         error
	}{
		"a store is applied":    {observed(5, 5, fence), observed(7, 5, fence), errGapFirst},
		"the gap has grown":     {observed(6, 5, fence), observed(7, 5, fence), errGapFirst},
		"the planner has known": {observed(7, 5, fence), observed(7, 5, fence), nil},
		"the gap has closed":    {observed(7, 5, fence), observed(7, 7, fence), nil},
		"a live link lags":      {observed(5, 5), observed(7, 5), nil},
	} {
		if got := newGap(c.planned, planner.World{Observation: c.now}); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
