package evidence

import (
	"bytes"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// mostColumnBytes limits the memory that a History uses for changes to individual columns.
const mostColumnBytes = 64 << 20

// columnHistory holds the changes to individual columns in one table, by the hash of the row's key.
type columnHistory struct {
	rows map[uint64]*conflict.ColumnLog
	// since is the time from which the changes are complete.
	since int64
}

// ByColumn returns the tables whose conflicts are resolved by column, and that have a key and REPLICA IDENTITY FULL on this node.
func (n Node) ByColumn(ctx context.Context) (tables []topology.TableName, err error) {
	if n.History == nil {
		return nil, nil
	}
	listed, err := schema.ReadListed(ctx, n.Conn, n.History.byColumn)
	for _, t := range listed {
		if t.Full && t.HasKey {
			tables = append(tables, t.Name)
		}
	}
	return tables, err
}

// watchColumns looks up the tables that are merged by column. It is called before more WAL is read.
func (h *History) watchColumns(ctx context.Context, conn *pgconn.PgConn) error {
	listed, err := schema.ReadListed(ctx, conn, h.byColumn)
	for _, l := range listed {
		if t := h.table(l.OID); t.columns == nil {
			t.columns = &columnHistory{rows: map[uint64]*conflict.ColumnLog{}}
			if t.logged != nil {
				t.columns.since = h.latest + 1
			}
		}
	}
	return err
}

// addTo copies the column log of a row into its version. c may be nil.
func (c *columnHistory) addTo(row uint64, v *conflict.Version) {
	if c != nil {
		v.Columns, v.ColumnsSince = c.rows[row].Clone(), c.since
	}
}

// recordColumns records what the current transaction did to the columns of a row. old is nil unless the WAL has the whole old
// row with the same key. now is nil if no row has the key any more.
func (r *reader) recordColumns(t *tableHistory, row uint64, old, now wal.Tuple) {
	if t.columns == nil {
		return
	}
	if r.tx.at == 0 { // without a commit time it cannot be ordered
		r.forgetColumns(t.columns, r.latest)
		return
	}
	l := t.columns.rows[row]
	if l == nil {
		l = &conflict.ColumnLog{}
		t.columns.rows[row] = l
	} else {
		r.bytes -= l.Size()
	}
	switch by, rel := (keyset.Stamp{At: r.tx.at, Author: r.authors[r.tx.author]}), t.binding.Rel; {
	case r.follows:
		l.Followed(by)
	case r.repair && now != nil:
		l.Repaired(by, valuesOf(rel, old, now, func(int) bool { return true }))
	case by.Author != r.node.Name && !r.repair:
		l.Received(by)
	case old == nil:
		l.Replaced(by)
	default:
		l.Updated(by, valuesOf(rel, old, now, func(i int) bool {
			return now[i].Kind != wal.DatumUnchanged && (now[i].Kind != old[i].Kind || !bytes.Equal(now[i].Text, old[i].Text))
		}))
	}
	r.bytes += l.Size()
	if r.bytes > r.mostBytes {
		r.shedColumns()
	}
}

// valuesOf copies the wanted values of the new row. An unchanged TOAST value is taken from the old row.
func valuesOf(rel *wal.Relation, old, now wal.Tuple, wanted func(int) bool) (out []conflict.ColumnValue) {
	for i, d := range now {
		if d.Kind == wal.DatumUnchanged && old != nil {
			d = old[i]
		}
		if d.Kind == wal.DatumUnchanged || rel.Columns[i].Dropped || !wanted(i) {
			continue
		}
		v := conflict.ColumnValue{Column: rel.Columns[i].Name}
		if d.Kind == wal.DatumText {
			v.Value = append([]byte{}, d.Text...) // an empty text is not NULL
		}
		out = append(out, v)
	}
	return out
}

// shedColumns frees memory by forgetting the least recently written half of the rows.
func (h *History) shedColumns() {
	var times []int64
	for _, t := range h.tables {
		if t.columns != nil {
			for _, l := range t.columns.rows {
				times = append(times, l.Latest())
			}
		}
	}
	slices.Sort(times)
	for _, t := range h.tables {
		h.forgetColumns(t.columns, times[len(times)/2])
	}
}

// forgetColumns drops the rows that were last written at or before until. c may be nil.
func (h *History) forgetColumns(c *columnHistory, until int64) {
	if c == nil {
		return
	}
	c.since = max(c.since, until+1)
	for row, l := range c.rows {
		if l.Latest() <= until {
			h.bytes -= l.Size()
			delete(c.rows, row)
		}
	}
}
