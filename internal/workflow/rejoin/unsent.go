package rejoin

import (
	"context"
	"time"

	"healer/executor"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// UnsentLimit is how long a rejoin spends applying the returned node's unsent transactions. The subscriptions apply the rest.
const UnsentLimit = time.Minute

// deliverUnsent takes over a reader's subscription to the node, which was disabled when the node was lost, and applies the node's
// unsent transactions as link healing does. An apply worker would write them over newer rows, and clients would then build on the
// stale values. If the run is killed, the regular healing of links continues the work.
func (r *Run) deliverUnsent(ctx context.Context, p planner.Plan, reader string, sub topology.Subscription, fence topology.Fence) (executor.Result, error) {
	r.delivering.Lock()
	defer r.delivering.Unlock()
	o, err := r.unsentOptions(ctx, p)
	if err != nil {
		return executor.Result{}, err
	}
	limited, cancel := context.WithTimeout(ctx, UnsentLimit)
	defer cancel()
	if err := r.engine.TakeOverFenced(ctx, reader, sub, fence); err != nil {
		return executor.Result{}, err
	}
	link := []linkheal.Stopped{{Pair: engine.Pair{From: p.Node, To: reader}, Subscription: sub.Name}}
	res, err := r.Links.Resolve(limited, link, o)
	if mayBeMigration(err) {
		if again, failed := r.unsentOptions(limited, p); failed == nil && again.Migrated {
			res, err = r.Links.Resolve(limited, link, again)
		}
	}
	out := executor.Result{Evidence: "mark removed; " + res.Evidence, Conflicts: res.Conflicts}
	switch {
	case err == nil || ctx.Err() != nil:
		return out, err
	case postgres.Is(err, "lock_held"):
		return executor.Result{Evidence: "mark removed; the plan that heals stopped subscriptions applies the unsent transactions of " + p.Node}, nil
	case linkheal.Undecided(err): // the attempt has handed the link back, if its subscription may apply the rest
		out.Evidence = "mark removed; the remaining unsent transactions of " + p.Node + " wait for an operator's decision: " + err.Error()
		return out, nil
	}
	r.Log.Warn("the subscription applies the returned node's unsent transactions, and may overwrite newer rows until they are compared",
		"node", reader, "subscription", sub.Name, "error", err)
	out.Evidence = "mark removed; subscription " + sub.Name + " applies the remaining unsent transactions of " + p.Node + ": " + err.Error()
	return out, r.handBack(ctx, p.Node, reader, limited.Err() != nil)
}

// mayBeMigration reports whether a migration that has committed meanwhile could explain the error.
func mayBeMigration(err error) bool {
	if err == nil || linkheal.Undecided(err) {
		return false
	}
	return topology.ClassOf(err) == topology.Permanent
}

// migrationLimit is how long the unsent transactions wait for their node to apply a migration that it has missed.
const migrationLimit = 20 * time.Second

func (r *Run) unsentOptions(ctx context.Context, p planner.Plan) (o linkheal.Options, err error) {
	if r.Convert != nil {
		o, err = r.Convert(ctx, p.Node, func() { r.catchUp(ctx, p) })
	}
	o.Nodes, o.CompareLater = r.waitOptions(p).Nodes, true
	return o, err
}

// catchUp waits a while for the returned node to apply its readers' transactions.
func (r *Run) catchUp(ctx context.Context, p planner.Plan) {
	if r.lagging {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, migrationLimit)
	defer cancel()
	var links []engine.Pair
	for _, reader := range p.Readers {
		links = append(links, engine.Pair{From: reader, To: p.Node})
	}
	if err := r.waiter.Barrier(r.waitOptions(p), links)(ctx); err != nil {
		r.lagging = true
		r.Log.Warn("the returned node may lack a migration, so its rows are converted after they have arrived", "error", err)
	}
}

// handBack returns the link to its subscription. After an interrupted attempt it is unknown which rows had conflicts, or whether
// the last transaction committed, so all rows are recorded for a later comparison.
func (r *Run) handBack(ctx context.Context, node, reader string, late bool) error {
	n, err := r.Observe(ctx, reader)
	sub, _ := n.From(node)
	if err != nil || !sub.TakenOver() {
		return err
	}
	if late || sub.Progress > sub.Takeover.From {
		if err := r.engine.Owe(ctx, reader, node, node); err != nil {
			return err
		}
		r.everyRow.Store(true)
	}
	return r.engine.HandBack(ctx, reader, sub)
}
