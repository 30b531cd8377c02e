package recovery

import (
	"context"
	"fmt"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/topology"
)

// checkFence reports the step as done if the subscription is disabled, its apply worker has exited, and the server has the record
// that Healer disabled it (the fence mark). A disabled subscription without a mark was disabled by an operator, and applyFence
// leaves it alone too.
func (r *Run) checkFence(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	n, err := r.Observe(ctx, s.Node)
	if err != nil {
		return false, "", err
	}
	sub, err := step.SubscriptionTo(n, p.Node)
	if err != nil {
		return false, "", err
	}
	fence, marked := n.FenceOf(p.Node)
	_, tail := term.HasTail(r.Observation().Nodes, n, p.Node)
	if !marked || sub.Enabled || sub.Worker != "none" || tail && r.options.OneWriter {
		r.toFence.Store(s.Node, sub)
		return false, "", nil
	}
	return true, fmt.Sprintf("subscription %s is disabled at LSN %s, recorded as %s", sub.Name, sub.Progress, fence.Mark), nil
}

// applyFence disables and marks the subscription that checkFence has just found.
func (r *Run) applyFence(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	found, _ := r.toFence.LoadAndDelete(s.Node)
	sub, checked := found.(topology.Subscription)
	if !checked {
		return executor.Result{}, codes.New("not_observed").Transient().
			Errorf("internal error (please report it as a bug): cannot disable the subscription on %s, "+
				"because its state was not read first", s.Node)
	}
	began := time.Now()
	worker, err := r.engine.Drain(ctx, s.Node, sub, r.options.DrainLimit)
	if err != nil {
		return executor.Result{}, err
	}
	drained := time.Since(began)
	fence, err := r.engine.Fence(ctx, s.Node, sub, r.options.Server)
	if err != nil {
		return executor.Result{}, err
	}
	withdrawn, err := r.withdrawTail(ctx, p, s.Node)
	if err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("worker %s after %s; subscription %s disabled, recorded as %q%s",
			worker, drained.Round(time.Millisecond), sub.Name, fence.Mark, withdrawn),
		Figures: map[string]int64{"drain_ms": drained.Milliseconds()},
	}, nil
}
