package reconcile

import (
	"errors"

	"healer/internal/sql/keyset"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// uncomparedRows has, for each lost node, the rows that runs of its recovery have removed to unblock apply workers and
// have not compared yet. The next run finds the keys that the gap wrote in the WAL again, but not these keys, so they
// are passed on in memory. There are few of them, and comparing one twice does no harm.
type uncomparedRows map[string][]*keyset.Touched

// take removes and returns the rows that earlier runs of a recovery have left uncompared.
func (l uncomparedRows) take(p planner.Plan) []*keyset.Touched {
	if p.Kind != planner.Recovery {
		return nil
	}
	rows := l[p.Node]
	delete(l, p.Node)
	return rows
}

// keep stores the rows that a run of a recovery has left uncompared. It drops them if they may have caused the run to
// fail, because their table is gone or has a different key.
func (l uncomparedRows) keep(p planner.Plan, out workflow.Outcome) {
	f, failed := errors.AsType[*topology.Fault](out.Err)
	suspect := failed && (f.Code == "table_missing" || f.Code == "key_differs")
	if p.Kind != planner.Recovery || suspect {
		return
	}
	if len(out.Uncompared) > 0 {
		l[p.Node] = out.Uncompared
	}
}
