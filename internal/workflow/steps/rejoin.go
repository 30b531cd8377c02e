package steps

import (
	"context"
	"fmt"

	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// checkIdentity is never done before: a returned node is always checked right before the fences are
// removed.
func (r *Run) checkIdentity(context.Context, planner.Plan, planner.Step) (bool, string, error) {
	return false, "", nil
}

// applyIdentity plans the rejoin again from a fresh observation; the planner refuses whatever is
// wrong with the node. From then on no recovery begins, and no other agent takes the node back.
func (r *Run) applyIdentity(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	if err := r.lockRejoin(ctx, p); err != nil {
		return executor.Result{}, err
	}
	_, refusal, err := r.Replan(ctx, p)
	if err != nil {
		return executor.Result{}, err
	}
	if refusal != nil {
		return executor.Result{}, notNow(refusal)
	}
	if err := r.blockRecoveries(ctx, p); err != nil {
		return executor.Result{}, err
	}
	n, err := r.observe(ctx, p.Node)
	if err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("system identifier %d, timeline %d, log up to %s; the survivors hold it up to %s",
			n.Identity.SystemID, n.Identity.Timeline, n.Flushed, p.Watermark),
	}, nil
}

// notNow makes an error of the refusal of a rejoin that has begun. If the cause may go away, the
// run ends instead of waiting: this agent itself may have to finish a recovery first.
func notNow(r *planner.Refusal) error {
	class := topology.Permanent
	if r.Wait {
		class = topology.Conflict
	}
	return &topology.Fault{Class: class, Code: string(r.Reason), Node: r.Node, Hint: r.Remedy, Err: r}
}

// checkUnfence: no mark is left. Without a mark the subscription is not Healer's business.
func (r *Run) checkUnfence(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	n, err := r.observe(ctx, s.Node)
	if err != nil {
		return false, "", err
	}
	if _, marked := n.FenceOf(p.Node); marked {
		return false, "", nil
	}
	return true, fmt.Sprintf("no fence of %s is left on %s", p.Node, s.Node), nil
}

func (r *Run) applyUnfence(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	n, err := r.observe(ctx, s.Node)
	if err != nil {
		return executor.Result{}, err
	}
	fence, marked := n.FenceOf(p.Node)
	if !marked {
		return executor.Result{Evidence: "there was no fence"}, nil
	}
	if err := r.markOwnComparison(ctx, p, n); err != nil {
		return executor.Result{}, err
	}
	if err := r.Engine.Unfence(ctx, s.Node, fence); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("subscription %s enabled, mark removed", fence.Subscription)}, nil
}

// checkDrain is never done before: nothing records that a barrier was passed.
func (r *Run) checkDrain(context.Context, planner.Plan, planner.Step) (bool, string, error) {
	return false, "", nil
}

func (r *Run) applyDrain(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	defer r.admitRelay(ctx, p, s.Node)()
	// Without writes the drain shows only that the servers are connected, not that changes are
	// applied.
	if err := r.Engine.Applies(ctx, mutual([]string{p.Node, s.Node})); err != nil {
		return executor.Result{}, err
	}
	if err := r.drain(ctx, p, s.Node); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("%s and %s have each applied what the other had committed", p.Node, s.Node)}, nil
}
