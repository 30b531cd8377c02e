package evidence

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// OwnWrite identifies a write by one of the node's own clients: the row's key and the commit timestamp.
type OwnWrite struct {
	Key keyset.Key
	At  int64
	// Rewritten is set if the node's table was rewritten after the row's last change.
	Rewritten bool
}

// RowsAfter reads all of the node's retained WAL, and returns each row as it was just after the given write, by column name. A
// row is nil if the WAL lacks the write. A TOAST value that an UPDATE left unchanged is taken from an earlier change, and is
// missing if the WAL has none since the column was last altered. For columns whose type has changed since, see inPresentShape.
func (n Node) RowsAfter(ctx context.Context, table topology.TableName, columns []schema.KeyColumn, writes []OwnWrite) ([]map[string][]byte, error) {
	hash := newKeyHash(n.History.seed, columns)
	f := followed{table: table, key: hash.names, rows: map[uint64]*followedRow{}}
	for _, w := range writes {
		f.rows[hash.of(w.Key)] = &followedRow{at: w.At}
	}
	if _, err := n.History.readAnew(ctx, n, &collector{wanted: func(string, time.Time) bool { return true }, sift: f.sift}); err != nil {
		return nil, err
	}
	out := make([]map[string][]byte, len(writes))
	for i, w := range writes {
		out[i] = f.rows[hash.of(w.Key)].inPresentShape(w.Rewritten)
	}
	return out, nil
}

// followed holds the rows of a table whose values are tracked through the WAL, by the hash of their key.
type followed struct {
	table topology.TableName
	key   []string
	rows  map[uint64]*followedRow
}

type followedRow struct {
	// at is the time of the wanted write, and left is the row just after it.
	at   int64
	left map[string][]byte
	// known holds the values after the last change from which later changes may take unchanged TOAST values.
	known map[string][]byte
	// last has all values of that change. leftIn and lastIn describe the table at the write and at the last change.
	last           map[string][]byte
	leftIn, lastIn *wal.Binding
}

// inPresentShape returns row.left without the columns that may have been converted to another type since, for which the WAL
// has only the old values. That is safe if the row's last change has the same value in the column, because the node then has
// the converted form of it. Otherwise the converted value is unknown, and the result is nil.
func (row *followedRow) inPresentShape(rewritten bool) map[string][]byte {
	out := maps.Clone(row.left)
	for name, value := range row.left {
		column, _ := row.lastIn.Tab.Column(name)
		if typeOf(row.leftIn, name) == typeOf(row.lastIn, name) && (!rewritten || column.Altered == row.lastIn.Tab.Created) {
			continue
		}
		if last, has := row.last[name]; !has || (last == nil) != (value == nil) || !bytes.Equal(last, value) {
			return nil
		}
		delete(out, name)
	}
	return out
}

func typeOf(b *wal.Binding, column string) uint32 {
	if at := slices.Index(b.Rel.Names(), column); at >= 0 {
		return b.Rel.Columns[at].Type
	}
	return 0
}

// sift implements collector.sift. It tracks the rows, and tells the collector to keep nothing.
func (f followed) sift(r *reader, t *tableHistory, key keyset.Key, m *wal.Change) (keyset.Key, bool) {
	switch {
	case t.name != f.table:
	case key == nil || !slices.Equal(t.key, f.key): // it may be any row
		for _, row := range f.rows {
			row.left, row.known = nil, nil
		}
	default:
		if row := f.rows[t.binding.hash.of(key)]; row != nil {
			row.change(t.binding.Binding, m.New, r.tx.at, !r.unsent && r.authors[r.tx.author] == r.node.Name)
		}
	}
	return nil, false
}

// change records the new version of the row, which is nil if no row has the key any more.
func (row *followedRow) change(b *wal.Binding, version wal.Tuple, at int64, own bool) {
	var values map[string][]byte
	if version != nil {
		values = map[string][]byte{}
	}
	for i, d := range version {
		column := b.Rel.Columns[i]
		if before, known := row.known[column.Name]; d.Kind == wal.DatumUnchanged && known {
			values[column.Name] = before
		} else if d.Kind != wal.DatumUnchanged && !column.Dropped {
			values[column.Name] = bytes.Clone(d.Text)
		}
	}
	if own && at == row.at {
		row.left, row.leftIn = maps.Clone(values), b
	}
	row.last, row.lastIn = maps.Clone(values), b
	maps.DeleteFunc(values, func(name string, _ []byte) bool { // the WAL does not show how a value was converted
		column, _ := b.Tab.Column(name)
		return at < column.Altered
	})
	row.known = values
}
