package member

import (
	"context"
	"errors"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/server/access"
	"healer/planner"
	"healer/topology"
)

// When agents rebuild a node by themselves, no operator confirms that its rows may be deleted, or keeps clients away from it.

// foundEmpty fails unless the node has no data but what agents have copied there.
func (r *filling) foundEmpty(ctx context.Context) error {
	if !r.Fill.Unattended || planner.WasFoundEmpty(r.node, r.seen) {
		return nil
	}
	if empty, err := r.Engine.Empty(ctx, r.node); empty || err != nil {
		return err
	}
	return codes.New("not_empty").On(r.node).Conflict().Errorf("the automatic rebuild of this empty node has " +
		"stopped, because the database is no longer empty: check who has written to it, then use healer node rebuild")
}

// barFilled bars the node. In an unattended rebuild it first makes the node read-only, and then also records on the servers that
// the node was still empty at that point.
func (r *filling) barFilled(ctx context.Context) error {
	if !r.Fill.Unattended {
		return r.bar(ctx, topology.BarRebuild)
	}
	if err := r.closeToClients(ctx); err != nil {
		return err
	}
	if err := r.foundEmpty(ctx); err != nil {
		return errors.Join(err, r.openToClients(ctx))
	}
	return inOrder(ctx,
		func(ctx context.Context) error { return r.bar(ctx, topology.BarRebuild) },
		func(ctx context.Context) error { return r.bar(ctx, string(planner.FoundEmpty)) })
}

// readOnly reports whether a node is read-only for its clients during the run.
func (r *run) readOnly(node string) bool {
	return r.Config.Writers == config.WritersPrimary || node == r.node && (r.Fill.Unattended || planner.WasFoundEmpty(node, r.seen))
}

// openToClients reverses closeToClients, unless only the primary may be written.
func (r *run) openToClients(ctx context.Context) error {
	if r.Config.Writers == config.WritersPrimary || !r.readOnly(r.node) {
		return nil
	}
	return access.Release(ctx, r.Servers[r.node])
}

// Unseen is a Display that shows nothing.
type Unseen struct{}

// Comparing implements Display.
func (Unseen) Comparing() (func(rowsync.Progress), func()) { return nil, func() {} }

// Copying implements Display.
func (Unseen) Copying(int64) (func(int64), func(topology.TableName, int64), func()) {
	return func(int64) {}, func(topology.TableName, int64) {}, func() {}
}
