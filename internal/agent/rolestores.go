package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/api"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/primary"
	"healer/internal/primary/role"
	"healer/planner"
	"healer/topology"
)

// onStores runs an action that concerns the commits which agents confirm.
func (r *roleDriver) onStores(ctx context.Context, a role.Action) error {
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
func (r *roleDriver) applyStored(ctx context.Context, sub topology.Subscription) error {
	began := time.Now()
	obs, _ := r.observer().view.fresh()
	own, _ := obs.Node(r.node)
	repair := r.jobs().saved.repairs.Begin(repairs.Purpose{Work: permit.Work(planner.Recovery), Node: sub.Provider})
	conflicts := conflict.Resolution(r.observer().cfg.Recovery.Conflicts).OrDefault()
	if r.onlyPrimaryWrites() {
		conflicts = conflict.ApplyRemote
	}
	applied, err := r.stores.Apply(ctx, sub, repair.Target(own, sub.Provider, sub, conflicts))
	if applied.Transactions > 0 {
		r.log.Info("applied the commits of a lost node that this agent had stored on disk",
			"of", sub.Provider, "transactions", applied.Transactions, "conflicts", applied.Conflicts, "took", time.Since(began))
	}
	return err
}

func (r *roleDriver) catchUp(ctx context.Context) error {
	w := r.observer().last()
	own, _ := w.Observation.Node(r.node)
	live := slices.DeleteFunc(w.Observation.Names(), func(peer string) bool { return !primary.Sends(w, peer, own) })
	return r.engine.Barrier(ctx, pairsOf(live, []string{r.node}))
}

// takeoverTime estimates how long a successor would wait for the survivors, each of which first applies what it has confirmed: for as
// long as the hindmost is behind the primary.
func takeoverTime(writer string, obs topology.Observation, behind *lags) api.Duration {
	var longest time.Duration
	for _, n := range obs.Nodes {
		if sub, _ := n.From(writer); len(sub.Stores) > 0 && !behind.flows(writer, n.Name) {
			lag, _ := behind.of(writer, n.Name)
			longest = max(longest, lag)
		}
	}
	return api.Duration(longest.Round(time.Second))
}
