package steer

import (
	"context"
	"slices"

	"healer/api"
	"healer/internal/agent/memory"
	"healer/internal/agent/schedule"
	"healer/planner"
	"healer/postgres/engine"
)

// Plans implements api.PlanSource. It uses the last observation and queries no server.
func (c *Controller) Plans(_ context.Context, failed string) ([]api.Plan, error) {
	w := c.Snapshot()
	if failed == "" {
		out := []api.Plan{}
		for _, t := range w.Triggers() {
			out = append(out, planOf(w.Plan(t)))
			if r := c.Table.Readmission(t.Node); r != nil {
				out = append(out, planOf(r.Plan, r.Refusal))
			}
		}
		for _, link := range c.Table.Links() {
			out = append(out, planOf(link.Plan, link.Refusal))
		}
		return c.withAwaited(out), nil
	}
	if err := c.known(failed); err != nil {
		return nil, err
	}
	return []api.Plan{planOf(w.Plan(c.assumedLoss(w, failed)))}, nil
}

// withAwaited adds the other plans that wait for approval, such as the unfinished recovery of a node that has returned.
func (c *Controller) withAwaited(plans []api.Plan) []api.Plan {
	for _, r := range c.Table.Refusals() {
		listed := slices.ContainsFunc(plans, func(p api.Plan) bool { return p.ID == r.Recovery })
		if r.Reason != string(planner.ModeAdvises) || listed {
			continue
		}
		if p, refusal, ok := c.planned(r.Recovery); ok {
			plans = append(plans, planOf(p, refusal))
		}
	}
	return plans
}

// assumedLoss returns the trigger for the recovery of a node, as if the node were lost now.
func (c *Controller) assumedLoss(w planner.World, failed string) planner.Trigger {
	lost := []string{failed}
	for _, t := range w.Triggers() {
		if t.Kind == planner.Recovery && t.Node == failed {
			return t
		}
		lost = append(lost, t.Lost...)
	}
	slices.Sort(lost)
	t := planner.Trigger{Kind: planner.Recovery, Node: failed, Lost: slices.Compact(lost), Memory: w.Memory[failed]}
	for _, l := range w.Lives {
		if l.Node == failed {
			t.Incarnation = l.Incarnation
		}
	}
	if n, _ := w.Observation.Node(failed); n.Reachable {
		t.Memory = engine.MemoryOf(n)
		_, at := c.View.Latest()
		t.Memory.End = memory.EndOf(n, at)
	}
	return t
}

func planOf(p planner.Plan, refusal *planner.Refusal) api.Plan {
	out := api.Plan{
		ID: p.ID, Kind: string(p.Kind), Node: p.Node, Shape: p.Shape(), Survivors: append([]string{}, p.Survivors...),
		Fenced: p.Fenced, Source: p.Source, Watermark: p.Watermark, Unsent: p.Unsent, LeftOut: p.LeftOut,
		Lanes: []api.PlanLane{}, Steps: []api.PlanStep{},
	}
	for _, l := range p.Lanes {
		out.Lanes = append(out.Lanes, api.PlanLane{
			Target: l.Target, Source: l.Source, From: l.From, To: l.To, Rows: l.Rows,
		})
	}
	for _, s := range p.Steps {
		out.Steps = append(out.Steps, api.PlanStep{
			ID: s.ID, Kind: string(s.Kind), Node: s.Node, Target: s.Target, After: s.After, Before: s.Before,
			Then: s.Then,
		})
	}
	if refusal == nil {
		refusal = p.Foreseen
	}
	if refusal != nil {
		out.Refusal = schedule.Shown(p, *refusal)
	}
	return out
}

// recoveryOfNode returns the id of the plan that a node needs; empty if it needs none.
func (c *Controller) recoveryOfNode(node string) string {
	for _, t := range c.Snapshot().Triggers() {
		if t.Node == node {
			return t.PlanID(c.Config.Cluster)
		}
	}
	for _, link := range c.Table.Links() {
		for _, f := range link.Trigger.Links {
			if f.Subscriber == node {
				return link.Plan.ID
			}
		}
	}
	return ""
}

// planned returns the plan with that id as it would be made now, whichever agent acts.
func (c *Controller) planned(id string) (planner.Plan, *planner.Refusal, bool) {
	w := c.Snapshot()
	for _, t := range w.Triggers() {
		if r := c.Table.Readmission(t.Node); r != nil && r.Plan.ID == id {
			return r.Plan, r.Refusal, true
		}
		for _, kind := range []planner.Kind{t.Kind, planner.Recovery} {
			t.Kind = kind
			if t.PlanID(w.Observation.Cluster) == id {
				p, refusal := w.Plan(t)
				return p, refusal, true
			}
		}
	}
	for _, link := range c.Table.Links() {
		if link.Plan.ID == id {
			return link.Plan, link.Refusal, true
		}
	}
	return planner.Plan{}, nil, false
}

// lastRun returns the latest run of a recovery on any agent, or nil.
func (c *Controller) lastRun(id string) *api.Run {
	runs, _ := c.History.Recoveries(context.Background()) // a partly readable journal is good enough
	for _, r := range slices.Backward(runs) {
		if r.ID == id {
			return &r
		}
	}
	return nil
}
