package member

import (
	"context"
	"errors"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/internal/workflow/linkheal"
	"healer/postgres/engine"
	"healer/topology"
)

// barrier waits, within the time limit, until the given links have caught up. It also ends if an apply worker keeps failing.
func (r *run) barrier(ctx context.Context, pairs []engine.Pair) error {
	err := r.limited(r.waiter.Barrier(r.waiting, pairs))(ctx)
	if f, is := errors.AsType[*topology.Fault](err); is && linkheal.Undecided(err) {
		f.Hint += "; then run the command again"
	}
	return err
}

func (r *run) limited(wait bykey.Barrier) bykey.Barrier {
	return mesh.ByFlag("--catch-up-limit", r.CatchUp, wait)
}

// catchUp waits until the node has applied what all others had committed.
func (r *filling) catchUp(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	var pairs []engine.Pair
	for _, p := range r.peers {
		pairs = append(pairs, engine.Pair{From: p, To: r.node})
	}
	return r.barrier(ctx, pairs)
}

// drain waits until the node and its peers have applied everything that has been committed so far. If nothing is being
// written, that does not show whether a change could be applied, so it also checks the necessary privileges.
func (r *run) drain(ctx context.Context) error {
	var pairs []engine.Pair
	for _, p := range r.peers {
		pairs = append(pairs, engine.Pair{From: p, To: r.node}, engine.Pair{From: r.node, To: p})
	}
	if err := r.Engine.Applies(ctx, pairs); err != nil {
		return err
	}
	return r.barrier(ctx, pairs)
}

// pairs returns all links between the nodes.
func (r *run) pairs() []engine.Pair { return r.group().Links }

// group returns the named nodes as last observed, or all nodes if none is named.
func (r *run) group(nodes ...string) *mesh.Group {
	return mesh.New(r.Engine, r.Servers).Group(r.seen, nodes...)
}
