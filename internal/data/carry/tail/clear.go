package tail

import (
	"context"
	"errors"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// clearedAtOnce is how many rows are removed together.
const clearedAtOnce = 4000

// Clear deletes from the deposed node those rows written in a span that may stop its apply workers: rows with a new key, and
// rows that may have another new unique value. It only touches tables for which restored returns true. The caller must then
// restore all rows of the span in these tables; until then, foreign keys may be violated.
//
// In tables whose conflicts are merged by column, it deletes all rows of the span. Otherwise a merge would find the rejected
// changes in the node's WAL, even if the row has been overwritten since. A merge never looks back past a repair.
func (l Log) Clear(ctx context.Context, span Span, on bykey.Peer, restored func(topology.TableName) bool) (err error) {
	v, err := bykey.Join(ctx, []bykey.Peer{on}, keyset.New(), bykey.Policy{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	c := rowRemover{Verifier: v, node: l.Node, opened: map[*wal.Binding]*bykey.Compared{}, rows: map[*bykey.Compared]map[string]bool{}}
	err = l.changes(ctx, span, func(t *table, m *wal.Change) error {
		found, left := t.keys(m)
		if left == nil || !restored(t.Table) {
			return nil
		}
		compared, err := c.open(ctx, t.bound)
		moved := m.Kind == wal.MsgInsert || found != nil && !slices.Equal(found, left)
		if err != nil || !moved && t.bound.Tab.Bulk.AnyOrder && !compared.MergesColumns() {
			return err
		}
		return c.add(ctx, compared, left, m.Tx.Time)
	})
	if err != nil {
		return err
	}
	return c.flush(ctx)
}

type rowRemover struct {
	*bykey.Verifier
	node   string
	opened map[*wal.Binding]*bykey.Compared
	// rows holds the encoded keys that are waiting to be deleted, count is their number, and since is their earliest write.
	rows  map[*bykey.Compared]map[string]bool
	count int
	since int64
}

func (c *rowRemover) open(ctx context.Context, b *wal.Binding) (_ *bykey.Compared, err error) {
	if c.opened[b] == nil {
		c.opened[b], err = c.Open(ctx, b.Tab.Name, b.KeyColumns())
	}
	return c.opened[b], err
}

func (c *rowRemover) add(ctx context.Context, t *bykey.Compared, key keyset.Key, at int64) error {
	if c.rows[t] == nil {
		c.rows[t] = map[string]bool{}
	}
	c.rows[t][key.Encode()] = true
	if c.count == 0 || at < c.since {
		c.since = at
	}
	c.count++
	if c.count < clearedAtOnce {
		return nil
	}
	return c.flush(ctx)
}

func (c *rowRemover) flush(ctx context.Context) error {
	for t, keys := range c.rows {
		if err := c.remove(ctx, t, keys); err != nil {
			return err
		}
	}
	clear(c.rows)
	c.count = 0
	return nil
}

// written reports whether a row version may come from the span, and so has not been restored or overwritten since.
func (c *rowRemover) written(by keyset.Stamp) bool {
	return by.At == keyset.Unknown || by.Author == c.node && by.At >= c.since
}

func (c *rowRemover) remove(ctx context.Context, compared *bykey.Compared, keys map[string]bool) error {
	var all []*bykey.Suspect
	for id := range keys {
		all = append(all, &bykey.Suspect{Table: compared, Key: keyset.DecodeKey(id), Touch: &keyset.Row{}})
	}
	if err := c.Read(ctx, all); err != nil {
		return err
	}
	var removals []*bykey.Decision
	for _, s := range all {
		if has := s.Versions[0]; has.Present && (c.written(has.Stamp) || compared.MergesColumns()) {
			s.Dated = s.Versions
			removals = append(removals, &bykey.Decision{Suspect: s, Verdict: conflict.Verdict{Winner: -1, By: keyset.Stamp{At: c.since, Author: c.node}}, Returns: true})
		}
	}
	return c.Remove(ctx, compared, removals, 0)
}

// Supply inserts on the deposed node rows that it lacks and that the source updates too often for a comparison to finish. The
// node's apply workers skip these updates only while the row is missing. Once it exists, the next update makes it equal.
func Supply(ctx context.Context, source, to bykey.Peer, rows bykey.RowSet) (err error) {
	v, err := bykey.Join(ctx, []bykey.Peer{source, to}, keyset.New(), bykey.Policy{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	t, err := v.Open(ctx, rows.Table, rows.KeyColumns)
	if err != nil {
		return err
	}
	from, on := t.On[slices.Index(t.Names, source.Node)], t.On[slices.Index(t.Names, to.Node)]
	// The row gets the earliest possible commit timestamp, so that it loses against every other version.
	by := keyset.Stamp{At: 1, Author: source.Node}
	return schema.ReadRows(ctx, from.Conn, from.Tab, from.Key, rows.Keys, t.Columns, func(_ int, _ string, values [][]byte) error {
		return v.Lend(ctx, on, by, t.Columns, values)
	})
}
