package workflow

import (
	"context"

	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/topology"
)

// envOf is that of the agent of n2, with these nodes lost.
func envOf(l workflowtest.Lab, lost ...string) Env {
	return Env{Config: l.Config, Engine: l.Engine, Servers: l.Servers, Repairs: l.Repairs, Name: "n2", Lost: func() []string { return lost }}
}

// planned plans for a trigger as an agent in mode auto does.
func planned(ctx context.Context, l workflowtest.Lab, t planner.Trigger) Job {
	l.Helper()
	policy := planner.Policy{Mode: planner.ModeAuto}
	obs := l.Engine.ObserveAll(ctx, t.Lost...)
	p, refusal, err := Plan(ctx, l.Engine, t, obs, policy)
	if err != nil || refusal != nil {
		l.Fatal(refusal, err)
	}
	return Job{Plan: p, Trigger: t, Observation: obs, Policy: func() planner.Policy { return policy }}
}

func recoveryOfN1(ctx context.Context, l workflowtest.Lab, known topology.Memory) Job {
	l.Helper()
	return planned(ctx, l, planner.Trigger{Kind: planner.Recovery, Node: "n1", Incarnation: "1", Lost: []string{"n1"}, Memory: known})
}
