package tail

import (
	"context"
	"errors"
	"maps"
	"slices"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// ErrNotByRow says that the effect of waiting commits on the rows of a tail cannot be worked out row by row.
var ErrNotByRow = errors.New("cannot tell which commits of the former primary were still waiting for synchronous replication; no action is needed: Healer checks all its recent writes instead")

// maxWaitingBytes limits the changes of waiting commits that are kept in memory.
const maxWaitingBytes = 64 << 20

// Waiting is what commits that wait for confirmation on the source have done to the rows of a tail. No query on the source shows
// these changes. But a waiting commit keeps its locks, so each row has at most one, and its latest version is the visible one with
// that commit's changes.
type Waiting struct {
	// XIDs are the commits that were found in the WAL.
	XIDs   []uint32
	tables map[topology.TableName]*waitingTable
	bytes  int
}

// waitingTable is a table that both the tail and a waiting commit have written.
type waitingTable struct {
	key []schema.KeyColumn
	// free are the tail's rows that no waiting commit has written, and held the others.
	free map[string]keyset.Key
	held map[string]*heldRow
}

func (t *waitingTable) id(key keyset.Key) string { return schema.Spelling(t.key, key).ID() }

type heldRow struct {
	key keyset.Key
	at  int64
	// values are those that the commit has written, by column; nil if it has deleted the row.
	values map[string][]byte
}

// Waiting reads what the given transactions in a span of the source's WAL have done to the rows of a tail.
func (l Log) Waiting(ctx context.Context, span Span, xids []uint32, rows map[topology.TableName]*bykey.RowSet) (Waiting, error) {
	w := Waiting{tables: map[topology.TableName]*waitingTable{}}
	err := l.changes(ctx, span, func(t *table, m *wal.Change) error {
		if !slices.Contains(xids, m.Tx.XID) {
			return nil
		}
		if !slices.Contains(w.XIDs, m.Tx.XID) {
			w.XIDs = append(w.XIDs, m.Tx.XID)
		}
		switch {
		case m.Journal() || w.bytes > maxWaitingBytes:
			return ErrNotByRow
		case rows[t.Table] == nil:
			return nil
		}
		return w.add(t, m, rows[t.Table])
	})
	return w, err
}

func (w *Waiting) add(t *table, m *wal.Change, set *bykey.RowSet) error {
	found, key := t.keys(m)
	if key == nil {
		key = found
	}
	if key == nil || set.Keys == nil || !slices.Equal(set.KeyColumns, t.bound.KeyColumns()) || found != nil && !slices.Equal(found, key) {
		return ErrNotByRow
	}
	in := w.table(t, set)
	id := in.id(key)
	if in.free[id] != nil {
		delete(in.free, id)
		in.held[id] = &heldRow{key: key, at: m.Tx.Time}
	}
	if row := in.held[id]; row != nil {
		row.change(t, m.New)
		w.bytes += len(m.Raw)
	}
	return nil
}

func (w *Waiting) table(t *table, set *bykey.RowSet) *waitingTable {
	if w.tables[t.Table] == nil {
		in := &waitingTable{key: t.bound.Key, free: map[string]keyset.Key{}, held: map[string]*heldRow{}}
		for _, key := range set.Keys {
			in.free[in.id(key)] = key
		}
		w.tables[t.Table] = in
	}
	return w.tables[t.Table]
}

func (r *heldRow) change(t *table, to wal.Tuple) {
	if to == nil {
		r.values = nil
	} else if r.values == nil {
		r.values = map[string][]byte{}
	}
	for i, d := range to {
		if c := t.Columns[i]; d.Kind != wal.DatumUnchanged && !c.Dropped {
			r.values[c.Name] = d.Value()
		}
	}
}

// Free returns the tail's rows in a table that no waiting commit has written. written is false if none has written to the table.
func (w Waiting) Free(table topology.TableName) (keys []keyset.Key, written bool) {
	if t := w.tables[table]; t != nil {
		return slices.Collect(maps.Values(t.free)), true
	}
	return nil, false
}

// Spare fails with ErrNotByRow if a waiting commit may have written one of the rows. A comparison may reach beyond the rows that it
// was given, for example if it identifies them by another key.
func (w Waiting) Spare(_ context.Context, rows bykey.RowSet) error {
	t := w.tables[rows.Table]
	if t != nil && (!slices.Equal(rows.KeyColumns, schema.KeyNames(t.key)) || slices.ContainsFunc(rows.Keys, func(k keyset.Key) bool { return t.free[t.id(k)] == nil })) {
		return ErrNotByRow
	}
	return nil
}

// Restore gives the deposed node, which must have passed the waiting commits, their versions of the tail's rows. writing is called
// after the rows have been read and before any is written, and must fail if a commit no longer waits. The results are those of
// bykey.Verifier.Put.
func (w Waiting) Restore(ctx context.Context, source, to bykey.Peer, writing func(context.Context, bykey.RowSet) error) (written int, equal bool, err error) {
	v, err := bykey.Join(ctx, []bykey.Peer{source, to}, keyset.New(), bykey.Policy{Repairing: writing})
	if err != nil {
		return 0, false, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	var all []bykey.Given
	for name, t := range w.tables {
		compared, err := v.Open(ctx, name, schema.KeyNames(t.key))
		if err != nil {
			return 0, false, err
		}
		rows, err := latestVersions(ctx, v, compared, source.Node, slices.Collect(maps.Values(t.held)))
		if err != nil {
			return 0, false, err
		}
		all = append(all, rows...)
	}
	return v.Put(ctx, to.Node, all)
}

// latestVersions reads the rows, and completes the logged values with the source's visible ones: the WAL has no unchanged TOAST
// values.
func latestVersions(ctx context.Context, v *bykey.Verifier, t *bykey.Compared, source string, held []*heldRow) ([]bykey.Given, error) {
	keys, suspects, visible := make([]keyset.Key, len(held)), make([]*bykey.Suspect, len(held)), make([][][]byte, len(held))
	for i, row := range held {
		keys[i], suspects[i] = row.key, &bykey.Suspect{Table: t, Key: row.key, Touch: &keyset.Row{}}
	}
	from := t.On[slices.Index(t.Names, source)]
	err := schema.ReadRows(ctx, from.Conn, from.Tab, from.Key, keys, t.Columns, func(i int, _ string, values [][]byte) error {
		visible[i] = values
		return nil
	})
	if err != nil {
		return nil, err
	}
	out := make([]bykey.Given, len(held))
	for i, row := range held {
		values, err := row.over(visible[i], t.Columns)
		if err != nil {
			return nil, err
		}
		out[i] = bykey.Given{Suspect: suspects[i], By: keyset.Stamp{At: row.at, Author: source}, Values: values}
	}
	return out, v.Read(ctx, suspects)
}

// over returns the row that the commit has made of the visible one.
func (r *heldRow) over(visible [][]byte, columns []string) (values [][]byte, _ error) {
	if r.values == nil {
		return nil, nil
	}
	for i, name := range columns {
		switch value, logged := r.values[name]; {
		case logged:
			values = append(values, value)
		case visible != nil:
			values = append(values, visible[i])
		default:
			return nil, ErrNotByRow
		}
	}
	return values, nil
}
