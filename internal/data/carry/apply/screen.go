package apply

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Resolving one clash costs about ten round trips at its savepoint. So a table with many clashes goes back to
// plain batches, which are screened: the INSERTs that would clash are found in advance and deferred together. If a clash
// still occurs, the table's changes are applied under savepoints for the rest of the replay.

// screenAfter is the number of clashes in a table from which its batches are screened.
const screenAfter = 8

// Screener is a Referee that can defer many duplicates at once.
type Screener interface {
	// Screens reports whether it can do so for the table.
	Screens(table topology.TableName) bool
	// Screen uses the applying session to find existing rows with the same unique values as the new rows, and records them on the
	// server as duplicates. It returns the blocking row for each new row, or nil where the new row can be inserted.
	Screen(ctx context.Context, conn *pgconn.PgConn, b *wal.Binding, rows []NewRow) ([]*Obstacle, error)
}

// NewRow is an INSERT of a key that the target lacks.
type NewRow struct {
	Key    keyset.Key
	Values integrity.Row
	// Changed reports whether the batch writes the target's row with the key other before this INSERT. If so, that row
	// may no longer block it.
	Changed func(other keyset.Key) bool
}

// Obstacle is an existing row on the target that causes an INSERT to be skipped.
type Obstacle struct {
	Key   keyset.Key
	By    keyset.Stamp
	Index string
}

// count counts a clash that was resolved individually, and turns on screening for the table once there are enough.
func (c *Clashes) count(b *Table) {
	name := b.Tab.Name
	c.resolved[name]++
	if s, is := c.Referee.(Screener); is && c.resolved[name] == screenAfter && s.Screens(name) && sendsAll(b.Binding) {
		c.Tables[name], c.screener = false, s
	}
}

// screens reports whether a table has gone back to batches.
func (c *Clashes) screens(b *Table) bool {
	return c.screener != nil && c.resolved[b.Tab.Name] >= screenAfter && !c.in(b)
}

// screen skips those INSERTs among a table's changes that the Referee defers. rows are the existing rows
// with the changes' keys.
func (a *applier) screen(ctx context.Context, b *Table, ops []*op, rows []conflict.Version) error {
	if !a.clashes.screens(b) {
		return nil
	}
	var inserts []*op
	var fresh []NewRow
	first := map[string]int{}
	for i, o := range slices.Backward(ops) {
		first[schema.Spelling(b.Key, o.key).ID()] = i
	}
	for i, o := range ops {
		if o.Kind != wal.MsgInsert || rows[i].Present {
			continue
		}
		sent := o.sent()
		changed := func(other keyset.Key) bool {
			at, written := first[schema.Spelling(b.Key, other).ID()]
			return written && at < i
		}
		inserts, fresh = append(inserts, o), append(fresh, NewRow{Key: o.key, Values: integrity.RowOf(sent.Columns, sent.Values), Changed: changed})
	}
	obstacles, err := a.clashes.screener.Screen(ctx, a.s.conn, b.Binding, fresh)
	for i, other := range obstacles {
		inserts[i].obstacle, inserts[i].leftOut = other, other != nil
	}
	return err
}

// screened describes the conflict of an INSERT that screen has skipped.
func (a *applier) screened(o op) topology.RowConflict {
	c := a.conflict(o, InsertUnique, &o.obstacle.By, topology.ActionKept)
	c.OtherKey, c.Constraint = schema.NamedKey(o.Table.Key, o.obstacle.Key, false), o.obstacle.Index
	return c
}
