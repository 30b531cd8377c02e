package agent

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"healer/api"
	"healer/control"
	"healer/events"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/saved"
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
	a.report(events.Fact{Cluster: a.cfg.Cluster, Kind: events.RepairSaved, Node: cmp.Or(r.Node, a.node), Detail: []string{r.ID}}, r)
}

func (a *Agent) reportHeld(h topology.HeldRepair) {
	a.log.Warn("a repair is held", "why", h.Why, "remedy", h.Remedy)
	a.report(events.Fact{Cluster: a.cfg.Cluster, Kind: events.RepairHeld, Node: cmp.Or(h.Node, a.node), Detail: []string{h.ID, h.Since.Format(time.RFC3339Nano)}}, h)
}

// listedRepairs is how many repairs an answer has.
const listedRepairs = 200

// Repairs implements api.RepairSource.
func (a *Agent) Repairs(_ context.Context, id string) api.Repairs {
	dir := a.repairs.Store().Dir
	out := api.Repairs{Cluster: a.cfg.Cluster, Agent: a.node, DataDir: filepath.Dir(dir), Repairs: []topology.Repair{}, Held: a.repairs.Held()}
	var one *saved.File
	var err error
	if id == "" {
		out.Repairs, err = saved.List(dir, listedRepairs)
	} else if one, err = saved.Open(dir, id); err == nil {
		out.Repairs = append(out.Repairs, one.Repair)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		out.Problem = err.Error()
	}
	return out
}

func (a *Agent) approveRepair(r api.SteerRequest, now time.Time) (steered, error) {
	if r.Recovery != "" {
		return steered{}, steering("bad_request", "leave one of the two out", "`repair` and `recovery` do not go together")
	}
	e, err := a.repairs.Approval(r.Repair, now)
	return steered{[]control.Entry{e}, repairs.Approved}, err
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
func (a *Agent) tableEqual(table topology.TableName, whole bool) {
	if err := a.repairs.TableEqual(table, whole); err != nil {
		a.log.Warn("cannot end the hold of a repair", "table", table, "error", err)
	}
}
