package membership

import (
	"context"
	"errors"
	"maps"
	"slices"

	"healer/internal/barrier"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/workflow/steps"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// barrier is the engine's barrier with a time limit. It also ends if an apply worker keeps failing.
func (r *Run) barrier(ctx context.Context, pairs []engine.Pair) error {
	return r.limited(barrier.Of(r.awaitWorkers, pairs))(ctx)
}

func (r *Run) limited(wait bykey.Barrier) bykey.Barrier {
	return barrier.ByFlag("--catch-up-limit", r.CatchUp, wait)
}

func (r *Run) awaitWorkers(ctx context.Context, pairs []engine.Pair) error {
	watched, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var servers []steps.Waiter
	for _, n := range slices.Sorted(maps.Keys(r.Servers)) {
		servers = append(servers, r.Servers[n])
	}
	end := steps.WatchLocks(watched, servers, r.Engine.Lacking, func(why *planner.Refusal) {
		if why != nil && why.Reason == planner.ApplyFails {
			stop(&topology.Fault{
				Class: topology.Permanent, Code: string(why.Reason), Node: why.Node,
				Hint: why.Remedy + ", and run the command again", Err: errors.New(why.Why),
			})
		}
	})
	err := r.Engine.Barrier(watched, pairs)
	end()
	if cause := context.Cause(watched); err != nil && ctx.Err() == nil && cause != nil {
		return cause
	}
	return err
}

// catchUp waits until the node has applied what all others had committed.
func (r *Run) catchUp(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	var pairs []engine.Pair
	for _, p := range r.peers {
		pairs = append(pairs, engine.Pair{From: p, To: r.node})
	}
	return r.barrier(ctx, pairs)
}

// drain waits until what all nodes have committed by now has been applied by the node and by its
// peers. Without writes this does not show whether a change could be applied, so it also checks the
// privileges for that.
func (r *Run) drain(ctx context.Context) error {
	var pairs []engine.Pair
	for _, p := range r.peers {
		pairs = append(pairs, engine.Pair{From: p, To: r.node}, engine.Pair{From: r.node, To: p})
	}
	if err := r.Engine.Applies(ctx, pairs); err != nil {
		return err
	}
	return r.barrier(ctx, pairs)
}

// pairs are the nodes that read from one another.
func (r *Run) pairs() (out []engine.Pair) {
	for _, n := range r.seen.Nodes {
		for _, sub := range n.Subscriptions {
			if sub.Provider != "" {
				out = append(out, engine.Pair{From: sub.Provider, To: n.Name})
			}
		}
	}
	return out
}
