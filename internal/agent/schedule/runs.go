package schedule

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// run is a plan that this agent is running.
type run struct {
	plan   planner.Plan
	cancel context.CancelCauseFunc
	began  time.Time
}

// Begin registers the start of a run of a plan. Cancel will stop the run by calling cancel. Begin returns false if the plan is
// still in its back-off, or has to wait for another run. If it returns true, the caller must call Ended afterwards.
func (t *Table) Begin(p planner.Plan, cancel context.CancelCauseFunc, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.row(queueOf(p.Kind), p.ID, p.Node)
	if now.Before(r.attempt.Next) || r.running != nil {
		return false
	}
	for _, other := range t.rows {
		if to, is := other.obstacleFor(p); is && Yields(workOf(p.Kind), to, now.Sub(other.running.began)) {
			return false
		}
	}
	r.running = &run{plan: p, cancel: cancel, began: now}
	return true
}

// workOf returns the kind of work under which Exclusions lists plans of this kind.
func workOf(kind planner.Kind) Work {
	return map[queue]Work{nodes: NodePlan, links: LinkPlan, schemas: SchemaPlan}[queueOf(kind)]
}

// obstacleFor reports whether the plan that runs in this row may be in the way of the plan p, and as which Obstacle. A plan for
// links is in the way only if it shares a link with p.
func (r *row) obstacleFor(p planner.Plan) (_ Obstacle, is bool) {
	switch {
	case r.running == nil:
		return "", false
	case r.queue == nodes:
		return RunningNodePlan, true
	case r.queue == schemas:
		return RunningSchemaPlan, true
	}
	return RunningLinkPlan, slices.ContainsFunc(p.Links, func(f topology.Flow) bool {
		_, shared := r.running.plan.Links.Of(f.Provider, f.Subscriber)
		return shared
	})
}

// Running reports whether this agent runs the plan.
func (t *Table) Running(plan string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.rows {
		if r.plan == plan && r.running != nil {
			return true
		}
	}
	return false
}

// Cancel stops the recovery or readmission of a node if this agent is running it. A rejoin is not stopped.
func (t *Table) Cancel(node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.ofNode(node) {
		if r.running != nil && r.running.plan.Kind != planner.Rejoin {
			r.running.cancel(executor.ErrCancelled)
		}
	}
}

// Ended records how a run of a plan has ended, and when the plan may run again.
func (t *Table) Ended(p planner.Plan, out executor.Outcome, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.row(queueOf(p.Kind), p.ID, p.Node)
	r.running, r.heard = nil, nil
	fault, _ := errors.AsType[*topology.Fault](out.Err)
	switch p.Kind {
	case planner.Link:
		r.linkEnded(out, fault, now)
	case planner.Schema:
		// A recovery may have failed for want of this schema change. A run that fails may have made the change too, but
		// only the first counts, so that a schema plan that keeps failing does not cancel the back-off of other plans.
		if first := r.attempt.Pause == 0; first || out.State == executor.Healed {
			for _, node := range t.of(nodes) {
				if node.attempt.Next.After(now) {
					node.attempt.Next = now
				}
			}
		}
		r.schemaEnded(out, fault, now)
	case planner.Readmit, planner.Rebuild:
		if fault != nil {
			t.readmissionFailed(p.ID, p.Node, fault.Code, fault.Hint)
		}
		out.Replan = false // use the long back-off: each run may read all tables
		r.nodeEnded(out, now)
	default:
		r.nodeEnded(out, now)
	}
}

func (r *row) nodeEnded(out executor.Outcome, now time.Time) {
	switch out.State {
	case executor.Verified, executor.Incomplete, executor.Rejoined, executor.Nothing:
		r.attempt = planner.Attempt{}
		if len(out.Plan.Unsettled) > 0 {
			r.backOff(true, now) // not finished: another node's recovery has to run first
		}
	case executor.Failed:
		r.backOff(out.Replan, now)
	case executor.Yielded:
		r.backOff(true, now)
	case executor.Cancelled:
	}
}

// linkEnded records the end of a link plan. It sets a short back-off even after a success, because the agent's reconcile loop may
// still be deciding from an observation made before the run ended.
func (r *row) linkEnded(out executor.Outcome, fault *topology.Fault, now time.Time) {
	if out.State == executor.Healed {
		r.attempt = planner.Attempt{}
	}
	lasting := out.State == executor.Failed && !out.Replan
	r.backOff(!lasting, now)
	r.stop = nil
	if lasting && fault != nil && fault.Err != nil {
		r.stop = &planner.Refusal{Reason: planner.Reason(fault.Code), Node: fault.Node, Why: fault.Err.Error(), Remedy: fault.Hint}
	}
}

// backOff increases the pause before a plan's next run. With soon it uses the short back-off, for failures that a new plan may
// not have.
func (r *row) backOff(soon bool, now time.Time) {
	attempts := planner.Attempts{r.plan: r.attempt}
	attempts.Failed(r.plan, soon, now)
	r.attempt = attempts[r.plan]
}

// readmissionFailed stops further attempts if the readmission needs an operator's decision. Another run would only read all
// tables again and fail in the same way.
func (t *Table) readmissionFailed(plan, node, code, hint string) {
	if t.needsChoice(code) {
		t.row(nodes, plan, node).stop = &planner.Refusal{Reason: planner.Reason(code), Node: node, Remedy: hint}
	}
}

// Acknowledge lets the stopped readmissions of a node run again.
func (t *Table) Acknowledge(node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.ofNode(node) {
		r.stop, r.heard = nil, nil
	}
}

func (t *Table) relayRow(d planner.Direction) *row {
	r := t.row(relays, d.PlanID(t.cluster), d.Subscriber)
	r.direction = d
	return r
}

// RelayNotes returns the results of the relays' earlier rounds, from which the planner decides when each relay runs next.
func (t *Table) RelayNotes() planner.RelayNotes {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := planner.RelayNotes{}
	for _, r := range t.of(relays) {
		out[r.direction] = r.relay
	}
	return out
}

// RoundEnded records the result of a relay's round for one link: whether the relay is over, or why the round failed.
func (t *Table) RoundEnded(l planner.RelayedLink, ended, hopeless bool, failure *planner.Refusal, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.relayRow(l.Direction())
	r.hopeless = hopeless
	notes := planner.RelayNotes{r.direction: r.relay}
	notes.Ran(l, ended, failure, now)
	r.relay = notes[r.direction]
}
