package agent

import (
	"context"
	"sync"
	"time"

	"healer/control"
	"healer/executor"
	"healer/planner"
)

// cancelled reports whether an operator has cancelled the node's recovery.
func (a *Agent) cancelled(node string) bool { return len(a.cancellations(node)) > 0 }

func (a *Agent) cancellations(node string) []control.Entry {
	var out []control.Entry
	for _, e := range a.control.Active(time.Now()) {
		if e.Kind == control.Cancellation && control.PlanOf(e.Subject).Node == node {
			out = append(out, e)
		}
	}
	return out
}

// endCancellations ends the cancellations for nodes that take part again: they do not apply to the
// next loss.
func (a *Agent) endCancellations(nodes []string) {
	for _, node := range nodes {
		for _, e := range a.cancellations(node) {
			e.Ended, e.By, e.Reason = true, "healer", node+" takes part again"
			if _, err := a.control.Set(e, time.Now()); err != nil {
				a.log.Warn("cannot end a cancellation", "node", node, "error", err)
			}
		}
	}
}

// active is the run under way, so that it can be cancelled.
type active struct {
	mu   sync.Mutex
	plan planner.Plan
	stop context.CancelCauseFunc
}

func (r *active) begin(ctx context.Context, p planner.Plan) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	r.mu.Lock()
	r.plan, r.stop = p, cancel
	r.mu.Unlock()
	return ctx, func() {
		cancel(nil)
		r.mu.Lock()
		r.stop = nil
		r.mu.Unlock()
	}
}

// cancel ends the recovery or readmission of a node if it runs here. It does not end a rejoin.
func (r *active) cancel(node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stop != nil && r.plan.Node == node && r.plan.Kind != planner.Rejoin {
		r.stop(executor.ErrCancelled)
	}
}
