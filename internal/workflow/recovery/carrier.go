package recovery

import (
	"context"

	"healer/internal/data/keyset"
	"healer/internal/data/unblock"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/topology"
)

// survivors are the other nodes, for the replay of one laggard's gap.
type survivors struct {
	r       *Run
	plan    planner.Plan
	laggard *gap.Laggard
	wait    *wait.Wait
}

// survivors compares no duplicates while they wait: laggards may still lack their gaps.
func (r *Run) survivors(p planner.Plan, l *gap.Laggard) *survivors {
	return &survivors{r, p, l, r.waiter.Begin(wait.Options{Nodes: p.Survivors, Unblock: r.unblockScope(p), CompareLater: true})}
}

// unblockScope is an Unblock of wait.Options: the writes of the survivors count.
func (r *Run) unblockScope(p planner.Plan) func(context.Context) (wait.Scope, error) {
	return func(ctx context.Context) (s wait.Scope, err error) {
		s.Lost = p.Node
		if s.Peers, err = r.peers(ctx, r.withoutLost(p)); err != nil {
			return s, err
		}
		s.Resolution, err = r.Resolution(ctx, p.Survivors)
		return s, err
	}
}

// Settle implements gap.Others.
func (c *survivors) Settle(ctx context.Context) (topology.LSN, error) {
	c.r.waiter.SetCarrying(c.laggard.Target, false)
	return c.r.awaitCaughtUp(ctx, c.wait, c.plan, c.laggard.Source)
}

// Free implements gap.Others. The failing worker may be on a laggard whose own lane has finished
// and no longer waits.
func (c *survivors) Free(ctx context.Context, touched *keyset.Touched) {
	// Only one lane at a time may read touched keys.
	c.r.unblocking.Lock()
	defer c.r.unblocking.Unlock()
	all, done := c.r.carried(c.laggard)
	defer done()
	c.wait.Look(ctx, append(all, touched))
}

// Concede implements gap.Others.
func (c *survivors) Concede(ctx context.Context, row unblock.Concession) (bool, error) {
	peers, err := c.r.peers(ctx, c.r.withoutLost(c.plan))
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return false, err
	}
	c.r.Log.Info("a row that blocks another survivor's change is removed", "row", row.String(), "laggard", c.laggard.Target)
	return unblock.Concede(ctx, peers, c.laggard.Target, row)
}

// carried are the touched keys of the other laggards that have their gap. They do not change until
// done is called. One that is in use is included at the next look.
func (r *Run) carried(besides *gap.Laggard) (all []*keyset.Touched, done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var borrowed []func()
	for _, l := range r.laggards {
		if l == besides {
			continue
		}
		keys, done := l.Borrow()
		if borrowed = append(borrowed, done); keys != nil {
			all = append(all, keys)
		}
	}
	return all, func() {
		for _, done := range borrowed {
			done()
		}
	}
}
