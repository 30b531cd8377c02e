package member

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/events"
	"healer/executor"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// removeLimit is the time limit for removing one object. The server may still hold a slot for a reader whose connection is dead.
const removeLimit = time.Minute

// dropping is a run of the plan that removes what the survivors keep for a node.
type dropping struct{ *run }

// Handlers implements step.Workflow.
func (r *dropping) Handlers() map[planner.StepKind]executor.Handler {
	return map[planner.StepKind]executor.Handler{planner.StepCheck: plain(r.replan), planner.StepRemove: onSurvivor(r.removed, r.removeAll)}
}

// Rules implements step.Workflow. There is no lock, because two concurrent drops do no harm.
func (*dropping) Rules() step.Rules { return step.Rules{} }

// Inspect implements Workflow. The observation shows all that matters.
func (*dropping) Inspect(context.Context, bool) error { return nil }

// Marks reads the names of each survivor's marks (Healer's records on the server) about a node, for the plan of its drop.
func Marks(ctx context.Context, e *engine.Engine, obs topology.Observation, node string) (marks map[string][]string, err error) {
	marks = map[string][]string{}
	for _, n := range obs.Nodes {
		if n.Name == node || !n.Reachable {
			continue
		}
		marks[n.Name], err = e.MarksOf(ctx, n.Name, node)
		if err != nil {
			return nil, err
		}
	}
	return marks, nil
}

func (r *dropping) removed(s planner.Step) bool {
	return r.state(s.Node).Reachable && !slices.ContainsFunc(r.Plan.Removes, func(o planner.Object) bool { return o.Node == s.Node })
}

// removeAll removes a survivor's objects. What is gone already counts as removed.
func (r *dropping) removeAll(ctx context.Context, s planner.Step) error {
	if err := r.group(s.Node).Unreachable(); err != nil {
		return err
	}
	on := r.state(s.Node)
	for _, o := range r.Plan.Removes {
		if o.Node != on.Name {
			continue
		}
		if err := r.remove(ctx, on, o); err != nil {
			return fmt.Errorf("cannot drop %s %s on %s: %w", o.Kind, o.Name, o.Node, err)
		}
	}
	return nil
}

func (r *dropping) remove(ctx context.Context, on topology.NodeState, o planner.Object) error {
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	ofMesh := func(s topology.Slot) bool {
		return s.Name == o.Name && (s.Kind == topology.SlotMesh || s.Kind == topology.SlotForeign)
	}
	switch {
	case o.Kind == planner.ObjectSubscription:
		i := slices.IndexFunc(on.Subscriptions, func(s topology.Subscription) bool { return s.Name == o.Name })
		if i < 0 {
			return nil
		}
		return r.Engine.DropSubscription(ctx, o.Node, on.Subscriptions[i].ID)
	case o.Kind == planner.ObjectMark:
		return r.Engine.ForgetMark(ctx, o.Node, r.node, o.Name)
	case slices.ContainsFunc(on.Slots, ofMesh):
		return r.Engine.DropMeshSlot(ctx, o.Node, o.Name)
	default:
		return r.Engine.DropSlot(ctx, o.Node, o.Name)
	}
}

// Forfeits returns, for each laggard, the node's transactions that it lacks and another survivor has.
func Forfeits(ctx context.Context, e *engine.Engine, obs topology.Observation, node string) []events.Lost {
	var w topology.LSN
	var source topology.NodeState
	for _, n := range obs.Nodes {
		if sub, ok := n.From(node); ok && sub.Progress > w {
			w, source = sub.Progress, n
		}
	}
	var out []events.Lost
	for _, n := range obs.Nodes {
		sub, ok := n.From(node)
		if !ok || sub.Progress >= w {
			continue
		}
		from := sub.Progress
		if g, ok := n.GapOf(node); ok && from == 0 {
			from = g.From
		}
		lost := events.Lost{Node: n.Name, Bytes: int64(w - from), Transactions: -1}
		if slot, ok := source.Slot(topology.SlotRecovery, n.Name, ""); ok {
			have, _ := source.From(node)
			if count, err := e.CountForeign(ctx, source.Name, slot.Name, have, from); err == nil {
				lost.Transactions = count
			}
		}
		out = append(out, lost)
	}
	return out
}
