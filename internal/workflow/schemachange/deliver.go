package schemachange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/executor"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/workflow/linkheal"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// lookEvery is how often the links that have not caught up are checked.
	lookEvery = time.Second
	// restartWithin is how long an apply worker is given to retry by itself. wal_retrieve_retry_interval defaults to 5 seconds.
	restartWithin = 7 * time.Second
)

func (r *Run) catchUp(ctx context.Context, _ string) (executor.Result, error) {
	marks, err := r.allMarks(ctx)
	if err == nil {
		err = r.reportLateRows(ctx, marks)
	}
	if err != nil {
		return executor.Result{}, err
	}
	// After a recorded migration clients write on all nodes, and a comparison would keep the links from their workers.
	recorded := r.Config.Schema.Triggers && len(r.Work.Targets) == 0
	applied, err := r.deliver(ctx, recorded)
	return executor.Result{
		Evidence: fmt.Sprintf("Healer applied %d transactions on behalf of the subscriptions", applied), Figures: map[string]int64{executor.FigureTransactions: applied},
	}, err
}

// barrier is deliver for use within a comparison. It starts no comparison of its own, which would cover the same rows and need
// such waits in turn.
func (r *Run) barrier(ctx context.Context) error {
	_, err := r.deliver(ctx, true)
	return err
}

// deliver waits until the nodes whose links work have applied everything that the others had committed. If an apply worker fails,
// Healer applies the pending transactions itself, adapted to the current table definitions. The result counts those transactions.
func (r *Run) deliver(ctx context.Context, compareLater bool) (applied int64, _ error) {
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	open := r.nodes.Group(r.Sound...).Links
	passed := r.await(waiting, open)
	failures := map[linkheal.Stopped]int64{}
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for looks, began := 0, time.Now(); len(open) > 0; {
		select {
		case <-ctx.Done():
			return applied, ctx.Err()
		case p := <-passed:
			if p.err != nil && slices.Contains(open, p.Pair) {
				return applied, p.err
			}
			open = slices.DeleteFunc(open, func(o engine.Pair) bool { return o == p.Pair })
			continue
		case <-tick.C:
		}
		stopped, err := r.stopped(ctx, open, r.reshapes() || time.Since(began) > restartWithin, failures)
		looks++
		if err == nil && (len(stopped) > 0 || looks%10 == 0) {
			err = r.checkOriginUnchanged(ctx)
		}
		if err == nil && len(stopped) > 0 {
			var res executor.Result
			res, err = r.resolve(ctx, stopped, compareLater)
			applied += res.Figures[executor.FigureTransactions]
			if postgres.Is(err, "lock_held") {
				continue // the plan that resolves duplicates stops at the first row of another table definition
			}
		}
		if err != nil {
			return applied, err
		}
		open = slices.DeleteFunc(open, func(o engine.Pair) bool {
			return slices.ContainsFunc(stopped, func(s linkheal.Stopped) bool { return s.Pair == o })
		})
	}
	return applied, nil
}

func (r *Run) resolve(ctx context.Context, stopped []linkheal.Stopped, compareLater bool) (executor.Result, error) {
	dropping, err := r.dropping(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	marks, err := r.allMarks(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	return r.links.Resolve(ctx, stopped, linkheal.Options{
		Nodes: r.Sound, Migrated: true, Dropping: dropping, Converted: conversions(marks), CompareLater: compareLater,
	})
}

// linkResult is the outcome of waiting for one link.
type linkResult struct {
	engine.Pair
	err error
}

// await waits for each link separately. It sends no result for a link that PostgreSQL has disabled after an error: stopped finds
// those.
func (r *Run) await(ctx context.Context, links []engine.Pair) <-chan linkResult {
	passed := make(chan linkResult, len(links))
	go parallel.Errors(slices.Clone(links), func(_ int, p engine.Pair) error {
		if err := r.Engine.Barrier(ctx, []engine.Pair{p}); !postgres.Is(err, engine.CodeHalted) {
			passed <- linkResult{p, err}
		}
		return nil
	})
	return passed
}

// stopped returns the links whose changes Healer must apply itself. These are the links that an earlier run or the resolution of
// duplicates has taken over, those that PostgreSQL has disabled and, if failing is set, those whose apply worker is gone
// or has added to its count in failures. A worker that takes long to fail is restarted at once, so it is never seen to be gone.
func (r *Run) stopped(ctx context.Context, links []engine.Pair, failing bool, failures map[linkheal.Stopped]int64) (out []linkheal.Stopped, _ error) {
	now, err := r.nodes.Now(ctx)
	if err == nil {
		err = r.checkNobodyReturned(now.Observation())
	}
	if err != nil {
		return nil, err
	}
	for _, p := range links {
		_, unread := now.Observed(p.From)
		_, sub, err := now.Subscription(p.To, p.From)
		err = errors.Join(unread, err)
		if err != nil {
			return nil, err
		}
		begun := sub.Takeover.Cause == topology.CauseSchema || sub.Takeover.Cause == topology.CauseDuplicateKey
		link := linkheal.Stopped{Pair: p, Subscription: sub.Name}
		fails := failing && sub.Enabled && (sub.Worker == topology.WorkerNone || r.links.KeepsFailing(ctx, link, failures))
		if begun || !sub.TakenOver() && (sub.Halted || fails) {
			out = append(out, link)
		}
	}
	return out, nil
}

// reshapes reports whether the work includes changes after which apply workers cannot continue by themselves. A work without
// targets counts too, because an earlier run may have made such changes.
func (r *Run) reshapes() bool {
	for _, l := range r.Work.Targets {
		if slices.ContainsFunc(l.Changes, func(c ddl.Change) bool {
			return len(c.Gone()) > 0 || c.Op == ddl.Rename || c.Fill != "" && c.To.Settings[catalog.NotNull] != ""
		}) {
			return true
		}
	}
	return len(r.Work.Targets) == 0
}
