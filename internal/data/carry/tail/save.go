package tail

import (
	"context"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
)

// savedAtOnce limits the bytes of changes that are buffered before they are saved. Each change counts as the size of its
// message plus savedOverhead.
const savedAtOnce, savedOverhead = 8 << 20, 400

// Count is the size of a span.
type Count struct{ Transactions, Changes int }

// Save saves every change in a span, in order. All changes of one transaction get the same timestamp. A TRUNCATE has no
// rows, and is only counted.
func (l Log) Save(ctx context.Context, span Span, to gate.Gate) (n Count, err error) {
	now, err := db.Now(ctx, l.Conn)
	if err != nil {
		return n, err
	}
	var waiting []gate.Saved
	var last wal.Transaction
	bytes := 0
	flush := func() error {
		all := waiting
		waiting, bytes = waiting[:0], 0
		if len(all) == 0 {
			return nil
		}
		return to.Save(ctx, all)
	}
	err = l.changes(ctx, span, func(t *table, m *wal.Change) error {
		n.Changes++
		if m.Tx.CommitLSN != last.CommitLSN {
			n.Transactions, last = n.Transactions+1, m.Tx
		}
		for _, v := range t.versions(m) {
			v.Node, v.Author, v.At, v.SavedAt, v.Reason = l.Node, l.Node, keyset.Time(m.Tx.Time), keyset.Time(now), string(conflict.LeftOut)
			waiting = append(waiting, v)
		}
		bytes += len(m.Raw) + savedOverhead
		if bytes < savedAtOnce {
			return nil
		}
		return flush()
	})
	if err != nil {
		return n, err
	}
	return n, flush()
}

// versions returns the records to save for a change: one for the absence of the old row, if it was deleted or its key changed,
// and one for the new row.
func (t *table) versions(m *wal.Change) (out []gate.Saved) {
	var written gate.Saved
	if m.New != nil {
		written = t.version(m.New, m.Old, gate.Discarded)
	}
	if m.Old != nil {
		if gone := t.version(m.Old, nil, gate.Added); m.New == nil || gone.Key.ID() != written.Key.ID() {
			gone.Columns, gone.Values = nil, nil
			out = append(out, gone)
		}
	}
	if m.New != nil {
		out = append(out, written)
	}
	return out
}

// version builds the saved record of a row. Unchanged TOAST values are taken from the old row, if it has them.
func (t *table) version(row, old wal.Tuple, fate gate.Fate) gate.Saved {
	v := gate.Saved{Table: t.Table, Fate: fate}
	for i, d := range row {
		if d.Kind == wal.DatumUnchanged && old != nil && old[i].Kind == wal.DatumText {
			d = old[i]
		}
		if c := t.Columns[i]; d.Kind != wal.DatumUnchanged && !c.Dropped {
			v.Columns, v.Values = append(v.Columns, c.Name), append(v.Values, d.Value())
			if c.Key {
				v.KeyColumns = append(v.KeyColumns, c.Name)
			}
		}
	}
	keyless := t.Identity == wal.IdentityFull || v.KeyColumns == nil
	if t.bound != nil {
		keyless, v.KeyColumns = t.bound.Whole, t.bound.KeyColumns()
	} else if keyless {
		v.KeyColumns = v.Columns
	}
	v.Compared, v.Key = v.Columns, (&keyset.Table{Whole: keyless}).KeyOf(v.ValuesOf(v.KeyColumns))
	if keyless {
		v.Copies = 1
	}
	return v
}
