package roledriver

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/primary"
	"healer/internal/primary/role"
	"healer/planner"
	"healer/topology"
)

// onStores runs an action that concerns the commits which agents confirm.
func (r *Driver) onStores(ctx context.Context, a role.Action) error {
	switch a.Kind {
	case role.Receive:
		return r.stores.Receive(ctx, a.Links[0].Subscription)
	case role.ApplyStored:
		return r.applyStored(ctx, a.Links[0].Subscription)
	case role.RetireStores:
		return r.stores.Retire(ctx, a.Links[0].Node, a.Links[0].Subscription)
	case role.RemoveStores:
		return r.stores.Remove(ctx)
	default:
		return fmt.Errorf("internal error: this version of Healer cannot run the action %q; report a bug", a.Kind)
	}
}

// applyStored resolves conflicts as a recovery does. But a single writer's changes win whatever the clocks say, as with
// an apply worker.
func (r *Driver) applyStored(ctx context.Context, sub topology.Subscription) error {
	began := time.Now()
	obs, _ := r.View.Freshest()
	own, _ := obs.Node(r.Node)
	repair := r.work.Load().Repairs.Begin(repairs.Purpose{Work: permit.Work(planner.Recovery), Node: sub.Provider})
	conflicts := conflict.Resolution(r.config().Recovery.Conflicts).OrDefault()
	if r.oneWriter() {
		conflicts = conflict.ApplyRemote
	}
	applied, err := r.stores.Apply(ctx, sub, repair.Target(own, sub.Provider, sub, conflicts))
	if applied.Transactions > 0 {
		r.Log.Info("applied the commits of a lost node that this agent had stored on disk",
			"of", sub.Provider,
			"transactions", applied.Transactions, "conflicts", applied.Conflicts, "took", time.Since(began))
	}
	return err
}

func (r *Driver) catchUp(ctx context.Context) error {
	w := r.observer().Snapshot()
	own, _ := w.Observation.Node(r.Node)
	live := slices.DeleteFunc(w.Observation.Names(), func(peer string) bool { return !primary.Sends(w, peer, own) })
	return r.Engine.Barrier(ctx, pairsOf(live, []string{r.Node}))
}
