package schedule

import (
	"slices"
	"time"

	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// DecidedSchemas takes in the plans for schema changes, and forgets those that are over: other work is another plan.
// marked is a fault that the servers' marks show, or nil. It stands for the first plan's until a run of that has ended.
func (t *Table) DecidedSchemas(cases []planner.Case, marked *planner.Refusal) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cases[schemas], t.marked = cases, marked
	for _, r := range t.of(schemas) {
		if r.running == nil && !slices.ContainsFunc(cases, func(c planner.Case) bool { return c.Plan.ID == r.plan }) {
			delete(t.rows, r.key)
		}
	}
	for _, c := range cases {
		t.row(schemas, c.Plan.ID, c.Plan.Node).wanted = true
	}
}

// Deploying reports whether a schema change that concerns rows is under way or about to begin, on whichever agent.
func (t *Table) Deploying() bool {
	return slices.ContainsFunc(t.Links(), func(c planner.Case) bool {
		return c.Refusal == nil && c.Trigger.Schema != nil && c.Trigger.Schema.Rows
	})
}

// Due reports whether the pause after the plan's last run is over.
func (t *Table) Due(p planner.Plan, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !now.Before(t.row(queueOf(p.Kind), p.ID, p.Node).attempt.Next)
}

// RetrySchemas ends the pauses after their failures.
func (t *Table) RetrySchemas() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.of(schemas) {
		r.attempt = planner.Attempt{}
	}
}

// schemaEnded is linkEnded, but shows any failure: a lock that is never granted keeps the nodes apart like any other cause.
func (r *row) schemaEnded(out executor.Outcome, fault *topology.Fault, now time.Time) {
	r.linkEnded(out, fault, now)
	if out.State == executor.Failed && fault != nil && fault.Err != nil {
		r.stop = &planner.Refusal{Reason: planner.Reason(fault.Code), Node: fault.Node, Why: fault.Err.Error(), Remedy: fault.Hint, Wait: out.Replan}
	}
}
