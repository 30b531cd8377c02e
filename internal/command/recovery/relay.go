package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	"healer/executor"
	"healer/internal/data/conflict"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/workflow/steps"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// planRelay adds one round for the links that lack a slot or a route, or are relayed.
func (m *mesh) planRelay(ctx context.Context, o linkOrder, all *linksHealed, w planner.World) error {
	for _, n := range w.Observation.Nodes {
		w.Lives = append(w.Lives, planner.Life{Node: n.Name, State: planner.StateUp})
	}
	d, err := steps.PlanRelay(ctx, m.Engine, w, planner.RelayRequest{ByHand: true})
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
func (m *mesh) healLink(ctx context.Context, o order, d *ran, say io.Writer) (left topology.Flows, err error) {
	if d.Kind != planner.Relay {
		return nil, m.carryOut(ctx, o, d, say)
	}
	spill, err := os.MkdirTemp("", sourceName+"-")
	if err != nil {
		return nil, err
	}
	repair := m.Repairs.Begin(repairs.Purpose{Work: permit.Link, Node: d.Node})
	round := steps.NewRound(steps.Options{
		Servers: m.stepServers(), Wrap: postgres.Wrap, Repair: repair, SpillDir: spill, Log: slog.New(slog.DiscardHandler),
		SafePoint: func(string, string, topology.LSN) (topology.LSN, bool) { return 0, false },
		Conflicts: conflict.Resolution(m.cfg.Recovery.Conflicts),
	}, m.Engine, d.Plan, d.obs)
	out := round.Execute(ctx, executor.Config{Agent: sourceName, Deadlines: steps.Deadlines(m.cfg.Recovery)})
	d.take(out)
	d.Outcome.Events, d.Outcome.Saved = "none", repair.Saved()
	for _, l := range d.Relays {
		if res := round.Result(l.Direction(), out); res.Ended && l.Carry && !res.Connected {
			left = append(left, topology.Flow{Provider: l.Provider, Subscriber: l.Target, State: topology.FlowFailing, Cause: topology.Cause{
				Kind: topology.CauseNoRoute, Detail: fmt.Sprintf("%s has caught up through %s, but does not reach %s", l.Target, l.Source, l.Provider),
				Remedy: "restore the route; with links.heal: auto agents relay the link until then",
			}})
		}
	}
	return left, errors.Join(round.Close(context.WithoutCancel(ctx)), os.RemoveAll(spill))
}
