// Package permit decides whether rows may be repaired now. It does no I/O.
package permit

import (
	"errors"
	"slices"

	"healer/internal/codes"
	"healer/planner"
	"healer/topology"
)

// Work is the kind of work that a repair belongs to.
type Work string

// The kinds of work.
const (
	// Recovery, Rejoin and Readmit are plans: they disable and re-enable the subscriptions to a node themselves.
	Recovery Work = "recovery"
	Rejoin   Work = "rejoin"
	Readmit  Work = "readmit"
	// Link is the plan for stopped links.
	Link Work = "link"
	// Schema is the plan for schema changes.
	Schema Work = "schema"
	// Unblock temporarily inserts (lends) the rows that a stopped apply worker is missing, and deletes them again afterwards.
	Unblock Work = "unblock"
	// Drift is continuous and scheduled repair.
	Drift Work = "drift"
	// Verify and Undo are the commands of these names.
	Verify Work = "verify"
	Undo   Work = "undo"
)

// AtRest reports whether the work requires replication between its nodes to be intact, with no recovery in progress and no
// subscription disabled because of a lost node.
func (w Work) AtRest() bool { return w == Drift || w == Verify || w == Undo }

// The codes of refusals that follow from what operators have configured or ordered.
const (
	CodeObserve     = "mode_observe"
	CodePaused      = "paused"
	CodeMaintenance = "maintenance"
	CodeHeld        = "repair_held"
	CodeStops       = "conflict_stopped"
)

// CodeChanging is the code of the refusal to repair a table whose values may mean different things on the nodes.
const CodeChanging = "table_changing"

// Few is the number of rows that may always be replaced, however small the table is.
const Few = 100

// Hold is the reason why a repair waits for approval. Each hold needs its own approval: an operator who has allowed a few rows
// to be repaired has not allowed half of the table to be replaced.
type Hold string

// The holds.
const (
	Advised Hold = "advised"
	Large   Hold = "large"
)

// Request is everything that the decision depends on.
type Request struct {
	Work Work
	// Automatic is false for an operator's command. Begun is true once a part of the repair has been admitted.
	Automatic, Begun bool
	Orders           planner.Orders

	// Mesh is a fresh observation, and Among lists the compared nodes. They are needed only if Work.AtRest is true.
	Mesh  topology.Observation
	Among []string
	// Carries names the lost node whose gap this work is replaying, if any.
	Carries string

	Table topology.TableName
	// Shapes holds the table's definition on each compared node. It is needed only if Work.AtRest is true.
	Shapes []Shape
	// Nodes are the nodes that the repair writes to.
	Nodes []string
	// WorkersStop is set if their apply workers fail at a row that another replication origin wrote last, as a repair's.
	WorkersStop bool
	// Replaces is how many rows are to be overwritten or deleted now, Replaced how many were before.
	Replaces, Replaced int64
	// TableRows is the table's row count, which need not be counted beyond Needs. Percent is the share of rows that may be
	// replaced.
	TableRows int64
	Percent   int
	// Held lists the holds recorded for this table, and Approved those that an operator has lifted.
	Held, Approved []Hold
}

// Decide returns a nil Fault if the rows may be written. Otherwise it returns the refusal, and a Hold if an operator's
// approval would lift it.
func Decide(r Request) (Hold, *topology.Fault) {
	if f := r.forbidden(); f != nil {
		return "", f
	}
	if r.Work.AtRest() {
		if f := r.notAtRest(); f != nil {
			return "", f
		}
		if f := r.changing(); f != nil {
			return "", f
		}
	}
	switch {
	case r.Limited() && slices.Contains(r.Held, Large), r.TableRows < r.Needs():
		return Large, codes.New(CodeHeld).Errorf("a repair would overwrite or delete more than %d%% of the rows of "+
			"%s, and waits for approval", r.Percent, r.Table)
	case r.Work == Drift && r.Orders.Policy.Mode == planner.ModeAdvise && len(r.Approved) == 0:
		return Advised, codes.New(CodeHeld).
			Errorf("the repair of %s waits for approval, because the agents run in mode advise", r.Table)
	}
	return "", nil
}

// Needs returns how many rows the table must have for the repair to stay within the size limit; 0 if the limit does not apply.
func (r Request) Needs() int64 {
	all, percent := r.Replaced+r.Replaces, int64(r.Percent)
	if !r.Limited() || all <= Few {
		return 0
	}
	return (all*100 + percent - 1) / percent
}

// Limited reports whether the size limit applies. Plans in mode advise are exempt, because they run only after approval. So is
// Unblock, which deletes only rows that it has inserted.
func (r Request) Limited() bool {
	approved := slices.Contains(r.Approved, Large) || r.Work != Drift && r.Orders.Policy.Mode == planner.ModeAdvise
	return r.Automatic && !approved && r.Work != Unblock && r.Replaces > 0 && r.Percent > 0 && r.Percent < 100
}

// forbidden applies the mode, pauses and maintenance to an agent's repairs. A pause does not stop a plan: the planner starts
// none during a pause, and a running one must finish, or rows removed to unblock an apply worker would stay missing. For a
// similar reason, Unblock must finish once it has begun.
func (r Request) forbidden() *topology.Fault {
	switch {
	case !r.Automatic:
		return nil
	case r.Orders.Policy.Mode == planner.ModeObserve:
		return codes.New(CodeObserve).Remedy("healer verify --repair --dry-run shows what a repair would do").
			Errorf("agents repair no rows, because they run in mode observe")
	case r.Work != Drift && (r.Work != Unblock || r.Begun):
		return nil
	case r.WorkersStop:
		return codes.New(CodeStops).Remedy("set pglogical.conflict_resolution to last_update_wins on all nodes").
			Errorf("agents repair no rows while pglogical.conflict_resolution is error: " +
				"the next UPDATE would stop the link")
	case slices.Contains(r.Orders.Paused, ""):
		return codes.New(CodePaused).Errorf("no rows are repaired while healing is paused")
	}
	for _, node := range r.Nodes {
		if slices.Contains(r.Orders.Paused, node) {
			return codes.New(CodePaused).Remedyf("healer resume --node %s", node).
				Errorf("no rows are repaired while healing of %s is paused", node)
		}
		if slices.Contains(r.Orders.Policy.Maintenance, node) {
			return codes.New(CodeMaintenance).Remedy("wait until the maintenance ends: healer status").
				Errorf("no rows are repaired while %s is under maintenance", node)
		}
	}
	return nil
}

// Withheld reports whether err only says that operators do not allow the repair now, or that it has to wait for a migration.
func Withheld(err error) bool {
	f, ok := errors.AsType[*topology.Fault](err)
	return ok && slices.Contains([]string{CodeObserve, CodePaused, CodeMaintenance, CodeHeld, CodeStops, CodeChanging}, f.Code)
}
