package apply

import (
	"context"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// One node frees a key or a unique value, another sees that and uses it, and a third gets the two changes in the wrong
// order. That looks like a duplicate there, but is no conflict: the second change only has to wait for the first.

// Order knows what the target has yet to receive on its other links.
type Order interface {
	// Read finds out what they will change in a table, unless it Knows that already.
	Read(ctx context.Context, b *wal.Binding)
	Knows(b *wal.Binding) bool
	// Overtaken looks for changes to a row that were committed before the time at: those that free its key or, with
	// updates, all. It returns a function that waits a limited time for them, or nil if there is nothing to wait for.
	Overtaken(b *wal.Binding, key keyset.Key, at int64, updates bool) func(context.Context)
}

// readOvertaken has the Order read those tables in which the batch is about to meet a duplicate.
func (a *applier) readOvertaken(ctx context.Context, ops []op) error {
	order := a.clashes.Order
	if order == nil {
		return nil
	}
	var inserts [][]*op
	for _, group := range byTable(ops) {
		b := group[0].Table
		if a.clashes.in(b) {
			order.Read(ctx, b.Binding)
		}
		group = slices.DeleteFunc(group, func(o *op) bool { return o.Kind != wal.MsgInsert })
		if len(group) > 0 && !order.Knows(b.Binding) {
			inserts = append(inserts, group)
		}
	}
	for _, met := range a.versions(ctx, inserts) {
		if met.err != nil {
			return a.s.wrap(met.err)
		}
		if slices.ContainsFunc(met.rows, func(row conflict.Version) bool { return row.Present }) {
			order.Read(ctx, met.ops[0].Table.Binding)
		}
	}
	return nil
}

// keyOvertakes returns a wait for the change that has freed the key of an INSERT; nil if none is on its way.
func (a *applier) keyOvertakes(o op) func(context.Context) {
	if a.clashes.Order == nil || o.Kind != wal.MsgInsert {
		return nil
	}
	return a.clashes.Order.Overtaken(o.Table.Binding, o.key, o.At, false)
}

// givesWay waits for the earlier changes to a row that blocks a change, and reports whether to try that change again.
func (a *applier) givesWay(ctx context.Context, o op, other *schema.OtherRow) bool {
	if a.clashes.Order == nil {
		return false
	}
	if other == nil { // another link may just have removed it
		return o.retries == 1
	}
	await := a.clashes.Order.Overtaken(o.Table.Binding, other.ID, o.At, true)
	if await != nil {
		await(ctx)
	}
	return await != nil
}
