package reconcile

import (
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
