// Package permit decides whether rows may be repaired now. It does no I/O.
package permit

import (
	"errors"
	"fmt"
	"slices"

	"healer/planner"
	"healer/topology"
)

// Work is what a repair is part of.
type Work string

// The kinds of work.
const (
	// Recovery, Rejoin and Readmit are plans: they set and lift fences themselves.
	Recovery Work = "recovery"
	Rejoin   Work = "rejoin"
	Readmit  Work = "readmit"
	// Link is the plan for stopped links.
	Link Work = "link"
	// Schema is the plan for schema changes.
	Schema Work = "schema"
	// Unblock gives a stopped apply worker the rows that it misses, and takes back those that were lent.
	Unblock Work = "unblock"
	// Drift is continuous and scheduled repair.
	Drift Work = "drift"
	// Verify and Undo are the commands of these names.
	Verify Work = "verify"
	Undo   Work = "undo"
)

// AtRest reports whether the work relies on replication between its nodes being whole.
func (w Work) AtRest() bool { return w == Drift || w == Verify || w == Undo }

// The codes of refusals that follow from what operators have configured or ordered.
const (
	CodeObserve     = "mode_observe"
	CodePaused      = "paused"
	CodeMaintenance = "maintenance"
	CodeHeld        = "repair_held"
)

// CodeChanging is the code of the refusal to repair a table whose values may mean different things on the nodes.
const CodeChanging = "table_changing"

// Few is how many rows of a table may always be replaced, however small it is.
const Few = 100

// Hold is why a repair waits for approval. Each is approved by itself: who has allowed a few rows to
// be repaired has not allowed half of the table.
type Hold string

// The holds.
const (
	Advised Hold = "advised"
	Large   Hold = "large"
)

// Request is everything that the decision depends on.
type Request struct {
	Work Work
	// Automatic is false for an operator's command. Begun is true once a part was admitted.
	Automatic, Begun bool
	Orders           planner.Orders

	// Mesh is a fresh observation, and Among are the nodes that are compared, for work AtRest.
	Mesh  topology.Observation
	Among []string
	// Carries is the lost node whose gap the work itself carries, if any.
	Carries string

	Table topology.TableName
	// Shapes has that table on the nodes that are compared, for work AtRest.
	Shapes []Shape
	// Nodes are written to.
	Nodes []string
	// Replaces is how many rows are to be overwritten or deleted now, Replaced how many were before.
	Replaces, Replaced int64
	// TableRows need not be counted beyond Needs. Percent is the share of them that may be replaced.
	TableRows int64
	Percent   int
	// Held are the holds of this table that wait, Approved those that an operator has lifted.
	Held, Approved []Hold
}

// Decide returns nil if the rows may be written. Otherwise the hold, if any, is what an operator can
// approve.
func Decide(r Request) (Hold, *topology.Fault) {
	if f := r.forbidden(); f != nil {
		return "", f
	}
	if r.Work.AtRest() {
		if f := r.unrest(); f != nil {
			return "", f
		}
		if f := r.changing(); f != nil {
			return "", f
		}
	}
	switch {
	case r.Limited() && slices.Contains(r.Held, Large), r.TableRows < r.Needs():
		return Large, refusal(CodeHeld, "", "a repair would overwrite or delete more than %d%% of the rows of %s, and waits for approval", r.Percent, r.Table)
	case r.Work == Drift && r.Orders.Policy.Mode == planner.ModeAdvise && len(r.Approved) == 0:
		return Advised, refusal(CodeHeld, "", "in mode advise the repair of %s waits for approval", r.Table)
	}
	return "", nil
}

// Needs is how many rows the table must have for the repair to be plausible; 0 if that does not matter.
func (r Request) Needs() int64 {
	all, percent := r.Replaced+r.Replaces, int64(r.Percent)
	if !r.Limited() || all <= Few {
		return 0
	}
	return (all*100 + percent - 1) / percent
}

// Limited reports whether the size limit applies. In mode advise a plan runs only if it was approved,
// and Unblock deletes only what it has lent.
func (r Request) Limited() bool {
	approved := slices.Contains(r.Approved, Large) || r.Work != Drift && r.Orders.Policy.Mode == planner.ModeAdvise
	return r.Automatic && !approved && r.Work != Unblock && r.Replaces > 0 && r.Percent > 0 && r.Percent < 100
}

// forbidden applies mode, pause and maintenance to agents. The planner begins no plan during a pause,
// and one that runs must finish: else rows stay away that were removed to unblock a worker. So must the
// lending of rows.
func (r Request) forbidden() *topology.Fault {
	switch {
	case !r.Automatic:
		return nil
	case r.Orders.Policy.Mode == planner.ModeObserve:
		return refusal(CodeObserve, "healer verify --repair --dry-run shows what a repair would do", "in mode observe agents repair no rows")
	case r.Work != Drift && (r.Work != Unblock || r.Begun):
		return nil
	case slices.Contains(r.Orders.Paused, ""):
		return refusal(CodePaused, "healer resume", "no rows are repaired while healing is paused")
	}
	for _, node := range r.Nodes {
		if slices.Contains(r.Orders.Paused, node) {
			return refusal(CodePaused, "healer resume --node "+node, "no rows are repaired while healing of %s is paused", node)
		}
		if slices.Contains(r.Orders.Policy.Maintenance, node) {
			return refusal(CodeMaintenance, "wait until it ends: healer status", "no rows are repaired while %s is under maintenance", node)
		}
	}
	return nil
}

func refusal(code, hint, format string, args ...any) *topology.Fault {
	return &topology.Fault{Class: topology.Permanent, Code: code, Hint: hint, Err: fmt.Errorf(format, args...)}
}

// Withheld reports whether err only says that operators do not allow the repair now, or that it has to wait for a migration.
func Withheld(err error) bool {
	f, ok := errors.AsType[*topology.Fault](err)
	return ok && slices.Contains([]string{CodeObserve, CodePaused, CodeMaintenance, CodeHeld, CodeChanging}, f.Code)
}
