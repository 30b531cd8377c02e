package schedule

import (
	"slices"
	"time"

	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// DecidedSchemas records the current schema plans and forgets all others. A plan's id changes with its content, so an old plan is
// not needed again. marked is a problem that the servers' records of unfinished schema work show, or nil. It is shown for the
// first plan as long as that plan has no refusal or failure of its own.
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

// SchemaChanging reports whether a schema change that affects rows is running or about to start, on any agent. Only a failure
// on this agent ends that, because comparisons and rebuilds wait for it.
func (t *Table) SchemaChanging() bool {
	return slices.ContainsFunc(t.linksWith(func(r *row) *planner.Refusal { return r.stop }), func(c planner.Case) bool {
		return c.Refusal == nil && c.Trigger.Schema != nil && c.Trigger.Schema.Rows
	})
}

// Due reports whether the back-off after the plan's last run is over.
func (t *Table) Due(p planner.Plan, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !now.Before(t.row(queueOf(p.Kind), p.ID, p.Node).attempt.Next)
}

// RetrySchemas clears the back-off of all schema plans.
func (t *Table) RetrySchemas() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.of(schemas) {
		r.attempt = planner.Attempt{}
	}
}

// schemaEnded is like linkEnded, but also shows failures that will be retried soon. For example, a lock that is never granted
// leaves the schemas different just as a permanent error does.
func (r *row) schemaEnded(out executor.Outcome, fault *topology.Fault, now time.Time) {
	r.linkEnded(out, fault, now)
	if out.State == executor.Failed && fault != nil && fault.Err != nil {
		r.stop = &planner.Refusal{Reason: planner.Reason(fault.Code), Node: fault.Node, Why: fault.Err.Error(), Remedy: fault.Hint, Wait: out.Replan}
	}
}
