package apply

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// A clash costs some ten round trips when changes are applied one by one. So a table that has many goes back to batches,
// in which the INSERTs that would clash are found beforehand, and put off together. If a clash is met all the same, the
// table is applied one by one for good.

// screenAfter is the number of clashes in a table from which its batches are screened.
const screenAfter = 8

// Screener is a Referee that can put off many duplicates at once.
type Screener interface {
	// Screens reports whether it does so in a table.
	Screens(table topology.TableName) bool
	// Screen looks in the session that applies for rows with the unique values of new ones, marks them, and returns what is in the
	// way of each; nil for a row that is to be inserted.
	Screen(ctx context.Context, conn *pgconn.PgConn, b *wal.Binding, rows []NewRow) ([]*Obstacle, error)
}

// NewRow is an INSERT of a key that T lacks.
type NewRow struct {
	Key    keyset.Key
	Values integrity.Row
	// Changed reports whether the batch writes T's row with another key first, so that it may not be in the way any more.
	Changed func(other keyset.Key) bool
}

// Obstacle is a row of T because of which an INSERT is left out.
type Obstacle struct {
	Key   keyset.Key
	By    keyset.Stamp
	Index string
}

// count counts a clash that was resolved on its own.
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

// screen leaves out the INSERTs among the changes of a table that the Referee puts off. rows are those with their keys.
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

// screened describes the conflict of an INSERT that was left out so.
func (a *applier) screened(o op) topology.RowConflict {
	c := a.conflict(o, InsertUnique, &o.obstacle.By, topology.ActionKept)
	c.OtherKey, c.Constraint = schema.NamedKey(o.Table.Key, o.obstacle.Key, false), o.obstacle.Index
	return c
}
