package recovery

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/topology"
)

// survivors gives the replay of one laggard's gap access to the other survivors. It implements gap.Others.
type survivors struct {
	r       *Run
	plan    planner.Plan
	laggard *gap.Laggard
	wait    *wait.Wait
}

// survivors returns the gap.Others for a laggard. Its waits postpone the comparison of duplicates, because
// laggards may still lack their gaps.
func (r *Run) survivors(p planner.Plan, l *gap.Laggard) *survivors {
	return &survivors{r, p, l, r.waiter.Begin(wait.Options{Nodes: p.Survivors, Unblock: r.unblockScope(p), CompareLater: true})}
}

// unblockScope returns a wait.Options.Unblock that considers the writes of all survivors.
func (r *Run) unblockScope(p planner.Plan) func(context.Context) (wait.Scope, error) {
	return func(ctx context.Context) (s wait.Scope, err error) {
		s.Lost = p.Node
		s.Peers, err = r.peers(ctx, r.withoutLost(p))
		if err != nil {
			return s, err
		}
		s.Resolution, err = r.Resolution(ctx, p.Survivors)
		return s, err
	}
}

// Settle implements gap.Others: it waits until the survivors have applied each other's commits. A call in the middle of the gap
// means that a replayed row has hit a unique violation. The wait then resolves no duplicates, because the replay does that by the
// recovery's policy, which may differ from the policy for links.
func (c *survivors) Settle(ctx context.Context) (topology.LSN, error) {
	c.r.waiter.SetReplaying(c.laggard.Target, false)
	await := c.wait.Await
	if at, _ := c.laggard.Progress(); at < c.laggard.To {
		await = c.wait.AwaitOnly
	}
	return c.r.awaitCaughtUp(ctx, await, c.plan, c.laggard.Source)
}

// Free implements gap.Others: it unblocks failing apply workers. It uses the keys of all laggards, because the failing worker
// may be on a laggard whose own replay has finished and no longer polls.
func (c *survivors) Free(ctx context.Context, touched *keyset.Touched) {
	// Only one replay at a time may read touched keys.
	c.r.unblocking.Lock()
	defer c.r.unblocking.Unlock()
	all, done := c.r.otherTouchedKeys(c.laggard)
	defer done()
	c.wait.Poll(ctx, append(all, touched))
}

// Concede implements gap.Others.
func (c *survivors) Concede(ctx context.Context, row unblock.Concession) (bool, error) {
	peers, err := c.r.peers(ctx, c.r.withoutLost(c.plan))
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return false, err
	}
	c.r.Log.Info("removed a row that blocked a change from another surviving node", "row", row.String(), "laggard", c.laggard.Target)
	return unblock.Concede(ctx, peers, c.laggard.Target, row)
}

// otherTouchedKeys returns the touched keys of the other laggards whose replay has finished. They do not change until done is
// called. Keys that are in use now are skipped, and included at the next poll.
func (r *Run) otherTouchedKeys(besides *gap.Laggard) (all []*keyset.Touched, done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var borrowed []func()
	for _, l := range r.laggards {
		if l == besides {
			continue
		}
		keys, done := l.Borrow()
		borrowed = append(borrowed, done)
		if keys != nil {
			all = append(all, keys)
		}
	}
	return all, func() {
		for _, done := range borrowed {
			done()
		}
	}
}

// peers opens a connection to each survivor. On an error it returns those that are open already.
func (r *Run) peers(ctx context.Context, p planner.Plan) (peers []bykey.Peer, err error) {
	var tables map[string][]topology.TableName
	err = parallel.All(
		func() (err error) { peers, err = r.Peers(ctx, p.Survivors); return err },
		func() (err error) { tables, err = r.Received(ctx, p.Node, p.Survivors...); return err })
	if err != nil {
		return peers, err
	}
	apart := r.FencedOff(p.Survivors)
	for i := range peers {
		peer := &peers[i]
		peer.Tables = tables[peer.Node]
		peer.Apart = slices.Contains(apart, peer.Node)
		peer.Removing = step.MarkUnsent(r.engine, p)
		if peer.Apart {
			peer.Removing = r.rememberRemoved(peer.Node, peer.Removing)
		}
	}
	return peers, nil
}

// rememberRemoved records the rows that Healer removes from a node from which the others do not replicate at present. Otherwise
// that node would appear to have deleted them itself.
func (r *Run) rememberRemoved(node string, then func(context.Context, bykey.RowSet) error) func(context.Context, bykey.RowSet) error {
	return func(ctx context.Context, rows bykey.RowSet) error {
		r.waiter.Remember(unblock.Taken(node, rows))
		return then(ctx, rows)
	}
}
