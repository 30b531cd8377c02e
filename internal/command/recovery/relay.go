package recovery

import (
	"context"
	"fmt"
	"io"
	"slices"

	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// planRelay adds one round for the links that lack a slot or a route, or are relayed.
func (m *cluster) planRelay(ctx context.Context, o linkOrder, all *linksHealed, w planner.World) error {
	for _, n := range w.Observation.Nodes {
		w.Lives = append(w.Lives, planner.Life{Node: n.Name, State: planner.StateUp})
	}
	d, err := workflow.PlanRelay(ctx, m.Engine, w, planner.RelayRequest{ByHand: true})
	if err != nil {
		return err
	}
	if !d.Plan.Empty() {
		all.Plans = append(all.Plans, &ran{planned: planned{d.Plan, []string{}, nil}, DryRun: o.dryRun, obs: w.Observation})
	}
	all.Left = slices.DeleteFunc(all.Left, func(f topology.Flow) bool {
		return slices.ContainsFunc(d.Plan.Relays, func(l planner.RelayedLink) bool { return l.Provider == f.Provider && l.Target == f.Subscriber })
	})
	for i, f := range all.Left {
		if r := d.Refused[planner.Direction{Provider: f.Provider, Subscriber: f.Subscriber}]; r != nil {
			all.Left[i].Cause.Detail, all.Left[i].Cause.Remedy = f.Cause.Detail+"; "+r.Why, r.Remedy
		}
	}
	return nil
}

// healLink runs one of the plans. It returns the links that stay stopped although it has succeeded.
func (m *cluster) healLink(ctx context.Context, o order, d *ran, say io.Writer) (left topology.Flows, err error) {
	if d.Kind != planner.Relay {
		return nil, m.carryOut(ctx, o, d, say)
	}
	out, err := d.runJob(ctx, m.Env(sourceName), m.job(o, d))
	if err != nil {
		return nil, err
	}
	d.Outcome.Events = "none"
	for _, l := range d.Relays {
		if res := out.Relayed[l.Direction()]; res.Ended && l.Carry && !res.Connected {
			left = append(left, topology.Flow{Provider: l.Provider, Subscriber: l.Target, State: topology.FlowFailing, Cause: topology.Cause{
				Kind: topology.CauseNoRoute, Detail: fmt.Sprintf("%s cannot connect to %s; it has received the changes made so far from %s instead", l.Target, l.Provider, l.Source),
				Remedy: "restore the network connection; with links.heal: auto, the agents relay the changes until then",
			}})
		}
	}
	return left, out.Unclean
}
