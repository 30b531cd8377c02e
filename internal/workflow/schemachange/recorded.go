package schemachange

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/journal"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A node that has not applied a recorded migration yet looks like a node that lacks a change. Repeating that change from the
// catalogs would make it twice, and would lose information that only the original statements have.

// stuckAfter is how long a link may fail for lack of an object before its journal records are skipped. The object may still
// arrive from a third node, and an apply worker retries every five seconds.
const stuckAfter = 12 * time.Second

// Records finds out which nodes are still going to receive recorded schema changes.
type Records struct {
	Finder  linkheal.Finder
	Servers map[string]*postgres.Server
}

// Ask returns q with what it finds out about the DDL that event triggers have recorded in the journal: which nodes may still
// receive journal records that a peer already has (q.Behind), and which records wait behind a link that has stopped for lack of a
// schema object (q.Stuck). The schemas in q were read earlier, so the result is only valid if they are still unchanged
// afterwards.
func (r Records) Ask(ctx context.Context, w planner.World, q agreed.Question) agreed.Question {
	q.Behind, q.Stuck, q.Irreplaceable = map[agreed.Pair]bool{}, map[string][]string{}, map[string]bool{}
	var mu sync.Mutex
	_ = parallel.Each(slices.Collect(maps.Keys(q.Now)), func(_ int, node string) error {
		n, _ := w.Observation.Node(node)
		behind, stuck := r.awaitedBy(ctx, w, n, q.Confirmed)
		mu.Lock()
		defer mu.Unlock()
		for _, origin := range q.Sound {
			a, _ := w.Observation.Node(origin)
			if origin != node && behind(a) {
				q.Behind[agreed.Pair{Node: node, Peer: origin}] = true
			}
		}
		for _, record := range stuck {
			q.Stuck[node] = append(q.Stuck[node], record.ID)
			q.Irreplaceable[record.ID] = !record.Replaceable()
		}
		return nil
	})
	return q
}

// awaitedBy returns a function that reports whether the node may lack records that a given origin has, and the records that wait
// behind a stuck link. If something cannot be read, it assumes that records are coming.
func (r Records) awaitedBy(ctx context.Context, w planner.World, n topology.NodeState, confirmed bool) (behind func(origin topology.NodeState) bool, stuck []journal.Record) {
	state, err := journal.Read(ctx, r.Servers[n.Name])
	coming := err != nil
	var cut []topology.Subscription
	for _, sub := range n.Subscriptions {
		provider, _ := w.Observation.Node(sub.Provider)
		_, fenced := n.FenceOf(sub.Provider)
		switch {
		case coming || !slices.Contains(state.Subscriptions, sub.Name):
		case !provider.Reachable || fenced:
			cut = append(cut, sub)
		case w.Fenced(n.Name) && provider.LacksSlot(sub.Slot): // the records were lost with the slot's WAL
		default:
			giveUp := isStuck(w, n.Name, sub, confirmed)
			for record, err := range r.Finder.Records(ctx, n.Name, sub) {
				coming = err != nil || !giveUp
				if coming {
					break
				}
				stuck = append(stuck, record)
			}
		}
	}
	return func(origin topology.NodeState) bool {
		return coming || slices.ContainsFunc(cut, func(sub topology.Subscription) bool { // a recovery will bring the rest
			theirs, _ := origin.From(sub.Provider)
			return theirs.Progress > sub.Progress
		})
	}, stuck
}

// isStuck reports whether a link has stopped at a change that depends on something which was never recorded.
func isStuck(w planner.World, node string, sub topology.Subscription, confirmed bool) bool {
	f, _ := w.Flows.Of(sub.Provider, node)
	return f.State.Stopped() && f.Cause.Kind == topology.CauseSchema && !linkheal.Outdated(f) && (confirmed || w.Now.Sub(f.Since) >= stuckAfter)
}

// begin takes the locks, and makes the targets skip the journal records whose changes this plan makes. A target that
// lacks tables or columns does that in the transaction that makes them, or the records' rows could arrive without them.
func (r *Run) begin(ctx context.Context) error {
	if err := r.lock(ctx); err != nil {
		return err
	}
	return parallel.Each(r.Work.Targets, func(_ int, l agreed.TargetWork) error {
		if len(at(l.Changes, ddl.Prepare, ddl.Shape)) > 0 {
			return nil
		}
		return r.skipRecords(ctx, l)
	})
}

func (r *Run) skipRecords(ctx context.Context, l agreed.TargetWork) error {
	if len(l.Replaces) == 0 {
		return nil
	}
	return r.transact(ctx, l.Node, func(conn *pgconn.PgConn) error { return journal.Skip(ctx, conn, l.Replaces) })
}
