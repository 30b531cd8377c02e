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

// run is a plan under way on this agent.
type run struct {
	plan   planner.Plan
	cancel context.CancelCauseFunc
	began  time.Time
}

// Begin registers a run, which Cancel ends by calling cancel. It returns false if the plan has failed since it was
// decided, or has to wait for another run. Ended has to follow otherwise.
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

// obstacleFor returns the obstacle that the row's running plan is for p, if it is one.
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

// Cancel ends the recovery or readmission of a node if it runs here. It does not end a rejoin.
func (t *Table) Cancel(node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.ofNode(node) {
		if r.running != nil && r.running.plan.Kind != planner.Rejoin {
			r.running.cancel(executor.ErrCancelled)
		}
	}
}

// Ended records how a run has ended, and when the plan may run again.
func (t *Table) Ended(p planner.Plan, out executor.Outcome, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.row(queueOf(p.Kind), p.ID, p.Node)
	r.running = nil
	fault, _ := errors.AsType[*topology.Fault](out.Err)
	switch p.Kind {
	case planner.Link:
		r.linkEnded(out, fault, now)
	case planner.Schema:
		r.schemaEnded(out, fault, now)
	case planner.Readmit, planner.Rebuild:
		if fault != nil {
			t.readmissionFailed(p.ID, p.Node, fault.Code, fault.Hint)
		}
		out.Replan = false // not at once: each run may read all tables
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
			r.backOff(true, now) // it is not over: another recovery comes first
		}
	case executor.Failed:
		r.backOff(out.Replan, now)
	case executor.Yielded:
		r.backOff(true, now)
	case executor.Cancelled:
	}
}

// linkEnded pauses even after a success, because a pass may be deciding on what it has read before.
func (r *row) linkEnded(out executor.Outcome, fault *topology.Fault, now time.Time) {
	if out.State == executor.Healed {
		r.attempt = planner.Attempt{}
	}
	lasting := out.State == executor.Failed && !out.Replan
	r.backOff(!lasting, now)
	if r.stop = nil; lasting && fault != nil && fault.Err != nil {
		r.stop = &planner.Refusal{Reason: planner.Reason(fault.Code), Node: fault.Node, Why: fault.Err.Error(), Remedy: fault.Hint}
	}
}

// backOff lengthens the pause before the next run: a little if a new plan may soon succeed.
func (r *row) backOff(soon bool, now time.Time) {
	attempts := planner.Attempts{r.plan: r.attempt}
	attempts.Failed(r.plan, soon, now)
	r.attempt = attempts[r.plan]
}

// readmissionFailed stops the plan if it waits for a person's choice: another run would only read all tables again.
func (t *Table) readmissionFailed(plan, node, code, hint string) {
	if t.needsChoice(code) {
		t.row(nodes, plan, node).stop = &planner.Refusal{Reason: planner.Reason(code), Node: node, Remedy: hint}
	}
}

// Acknowledge lets the stopped readmissions of a node run again.
func (t *Table) Acknowledge(node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.acknowledge(node)
}

func (t *Table) acknowledge(node string) {
	for _, r := range t.ofNode(node) {
		r.stop = nil
	}
}

func (t *Table) relayRow(d planner.Direction) *row {
	r := t.row(relays, d.PlanID(t.cluster), d.Subscriber)
	r.direction = d
	return r
}

// RelayNotes returns what the planner paces relays by.
func (t *Table) RelayNotes() planner.RelayNotes {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := planner.RelayNotes{}
	for _, r := range t.of(relays) {
		out[r.direction] = r.relay
	}
	return out
}

// RoundEnded records a round for one link: whether it has ended the relay, or why it has failed.
func (t *Table) RoundEnded(l planner.RelayedLink, ended bool, failure *planner.Refusal, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.relayRow(l.Direction())
	notes := planner.RelayNotes{r.direction: r.relay}
	notes.Ran(l, ended, failure, now)
	r.relay = notes[r.direction]
}
