package agent

import (
	"errors"

	"healer/internal/data/keyset"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// leftRows are the rows, by lost node, that runs of its recovery have removed to unblock apply
// workers and have not compared. The next run finds the keys of the gap in the log again, but not
// these. They are few, and comparing one again does no harm.
type leftRows map[string][]*keyset.Touched

// take returns the rows that earlier runs have left.
func (l leftRows) take(p planner.Plan) []*keyset.Touched {
	if p.Kind != planner.Recovery {
		return nil
	}
	rows := l[p.Node]
	delete(l, p.Node)
	return rows
}

// keep stores the rows that a run has left, unless it has failed because of them: their table may
// be gone or have another key.
func (l leftRows) keep(p planner.Plan, out workflow.Outcome) {
	f, failed := errors.AsType[*topology.Fault](out.Err)
	if p.Kind != planner.Recovery || failed && (f.Code == "table_missing" || f.Code == "key_differs") {
		return
	}
	if len(out.Uncompared) > 0 {
		l[p.Node] = out.Uncompared
	}
}
