package schemachange

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/journal"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A node that has not applied a recorded migration yet looks like one that lacks a change. To carry that from the catalogs would
// make it twice, and lose what only its statements know.

// stuckAfter is how long a link may fail for lack of an object before its records are given up. The object may be on its way from a
// third node, and a worker tries again every five seconds.
const stuckAfter = 12 * time.Second

// Records finds out which nodes have recorded schema changes coming.
type Records struct {
	Finder  linkheal.Finder
	Servers map[string]*postgres.Server
}

// Ask completes a question, whose schemas were read before. They count only if they are still the same afterwards.
func (r Records) Ask(ctx context.Context, w planner.World, q agreed.Question) agreed.Question {
	q.Behind, q.Stuck = map[agreed.Pair]bool{}, map[string][]string{}
	var mu sync.Mutex
	_ = parallel.Each(slices.Collect(maps.Keys(q.Now)), func(_ int, node string) error {
		n, _ := w.Observation.Node(node)
		behind, stuck := r.awaitedBy(ctx, w, n, q.Confirmed)
		mu.Lock()
		defer mu.Unlock()
		for _, author := range q.Sound {
			a, _ := w.Observation.Node(author)
			if author != node && behind(a) {
				q.Behind[agreed.Pair{Node: node, Peer: author}] = true
			}
		}
		q.Stuck[node] = stuck
		return nil
	})
	return q
}

// awaitedBy reports whether a node may lack records that an author has, and lists those behind a link that is stuck. What
// cannot be read counts as coming.
func (r Records) awaitedBy(ctx context.Context, w planner.World, n topology.NodeState, confirmed bool) (behind func(author topology.NodeState) bool, stuck []string) {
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
		case w.Fenced(n.Name) && provider.LacksSlot(sub.Slot): // its records have gone with the WAL
		default:
			giveUp := isStuck(w, n.Name, sub, confirmed)
			for record, err := range r.Finder.Records(ctx, n.Name, sub) {
				if coming = err != nil || !giveUp; coming {
					break
				}
				stuck = append(stuck, record.ID)
			}
		}
	}
	return func(author topology.NodeState) bool {
		return coming || slices.ContainsFunc(cut, func(sub topology.Subscription) bool { // a recovery brings the rest
			theirs, _ := author.From(sub.Provider)
			return theirs.Progress > sub.Progress
		})
	}, stuck
}

// isStuck reports whether a link has stopped at a change that needs something which was never recorded.
func isStuck(w planner.World, node string, sub topology.Subscription, confirmed bool) bool {
	f, _ := w.Flows.Of(sub.Provider, node)
	return f.State.Stopped() && f.Cause.Kind == topology.CauseSchema && !linkheal.Outdated(f) && (confirmed || w.Now.Sub(f.Since) >= stuckAfter)
}

// begin takes the locks, and has the followers do without the records whose changes the plan makes.
func (r *Run) begin(ctx context.Context) error {
	if err := r.lock(ctx); err != nil {
		return err
	}
	return parallel.Each(r.Work.Lanes, func(_ int, l agreed.Lane) error {
		if len(l.Replaces) == 0 {
			return nil
		}
		return journal.Skip(ctx, r.Servers[l.Node], l.Replaces)
	})
}
