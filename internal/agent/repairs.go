package agent

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"healer/internal/repairs"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// openRepairs makes the gate that all of this agent's repairs pass.
func (a *Agent) openRepairs(context.Context, Options) error {
	dir, err := filepath.Abs(a.dir.path)
	if err != nil {
		return dirFault("data_dir", "give --data-dir an absolute path", err)
	}
	a.repairs = repairs.ForAgent(a.cfg, a.engine, a.servers, repairs.Agent{
		Name: a.node, DataDir: dir, Orders: a.orders, Control: a.control, Saved: a.reportSaved, Held: a.reportHeld,
	})
	return nil
}

func (a *Agent) reportSaved(r topology.Repair) {
	a.log.Info("rows are saved before they are replaced", "repair", r.ID, "work", r.Work, "directory", r.Directory)
}

func (a *Agent) reportHeld(h topology.HeldRepair) {
	a.log.Warn("a repair is held", "why", h.Why, "remedy", h.Remedy)
}

// pruneRepairs removes saved rows when their time is over, until ctx ends.
func (a *Agent) pruneRepairs(ctx context.Context) {
	for next := true; next; next = postgres.Pause(ctx, time.Hour) == nil {
		if err := a.repairs.Store().Prune(); err != nil {
			a.log.Warn("cannot remove old repairs", "error", err)
		}
	}
}

// retryRepairs has the rows that differ compared again soon, because their repair may be allowed now.
func (a *Agent) retryRepairs() {
	if a.verifier != nil {
		a.verifier.Retry()
	}
	if a.whole != nil {
		a.whole.Retry()
	}
}

// endHolds ends the holds and approvals of plans that have nothing left to do.
func (a *Agent) endHolds(w planner.World, d planner.Decision) {
	err := a.repairs.PlansOver(func(node string) bool {
		i := slices.IndexFunc(d.Cases, func(c planner.Case) bool { return c.Trigger.Node == node })
		if i < 0 {
			return w.Readable() && atRest(w)
		}
		c := d.Cases[i]
		return c.Read == "" && c.Refusal == nil && c.Plan.Empty()
	})
	if err != nil {
		a.log.Warn("cannot end the hold of a repair", "error", err)
	}
}

// tableEqual ends the holds and approvals of a table of which no row differs any more.
func (a *Agent) tableEqual(table topology.TableName) {
	if err := a.repairs.TableEqual(table); err != nil {
		a.log.Warn("cannot end the hold of a repair", "table", table, "error", err)
	}
}
