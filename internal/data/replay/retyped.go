package replay

import (
	"context"
	"slices"
	"strconv"

	"healer/internal/data/apply"
	"healer/internal/data/db"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
	"healer/internal/data/wal"
)

// After USING CASE, the new type of a column may not read its old values at all: 'paid' is no integer. F has converted its own
// rows by now, so such a value is taken from there.

// retypedSQL selects those columns $2 of table $1 that were logged with other types, $3, than they have now. It leaves out types
// whose input may run a user's code, and numbers that have become numbers, which are cast.
const retypedSQL = `SELECT w.at - 1, format_type(y.oid, NULL), y.typname
FROM unnest($2::text[], $3::oid[]) WITH ORDINALITY w(name, was, at) JOIN pg_attribute a ON a.attrelid = $1::oid AND a.attname = w.name
JOIN pg_type y ON y.oid = a.atttypid LEFT JOIN pg_type o ON o.oid = w.was
WHERE w.was <> y.oid AND (y.oid < 16384 OR y.typtype = 'e') AND y.typcategory <> 'S' AND (y.typcategory <> 'N' OR o.typcategory IS DISTINCT FROM 'N')`

// retyped has the present types of such columns by their positions, and the table on F with its key.
type retyped struct {
	types map[int]string
	table *schema.Table
	key   []schema.KeyColumn
}

func (l *ownLog) readRetyped(ctx context.Context, b *apply.Table, logged *wal.Relation) (r retyped, err error) {
	got, err := l.askAboutTypes(ctx, retypedSQL, b, logged)
	r.types = map[int]string{}
	for _, row := range got {
		at, _ := strconv.Atoi(string(row[0])) // the server has counted it
		c, _ := b.Tab.Column(b.Rel.Columns[at].Name)
		if (c.Type == string(row[1]) || c.BuiltinType == string(row[2])) && !slices.Contains(b.KeyColumns(), c.Name) {
			r.types[at] = string(row[1])
		}
	}
	if err != nil || len(r.types) == 0 {
		return r, err
	}
	if r.table, err = schema.ReadTable(ctx, l.reshaper.conn, b.Rel.Table); r.table != nil {
		r.key = r.table.KeyOn(b.KeyColumns())
	}
	return r, err
}

// convertedOnProvider returns the change with F's present values in place of those that their columns cannot read. If F no longer
// has the row, an UPDATE leaves these columns alone, and an INSERT leaves them NULL.
func (l *ownLog) convertedOnProvider(ctx context.Context, b *apply.Table, m *wal.Change) (_ *wal.Change, err error) {
	r, known := l.retyped.Of(m.Rel)
	if !known && !b.Whole {
		*r, err = l.readRetyped(ctx, b, m.Rel)
	}
	if err != nil || r.key == nil || m.New == nil {
		return m, err
	}
	out := *m
	key, keyed := b.KeyOf(l.reshaper.widened(m).New)
	for at, typ := range r.types {
		if !keyed || at >= len(m.New) || m.New[at].Kind != wal.DatumText {
			continue
		}
		valid, err := db.Query(ctx, l.reshaper.conn, "SELECT pg_input_is_valid($1, $2)", m.New[at].Text, []byte(typ))
		if err != nil {
			return nil, err
		}
		if db.IsTrue(valid[0][0]) {
			continue
		}
		out.Raw, out.New = nil, slices.Clone(out.New)
		if out.New[at], err = r.read(ctx, l.reshaper, key, b.Rel.Columns[at].Name, m.Kind); err != nil {
			return nil, err
		}
	}
	return &out, nil
}

func (r *retyped) read(ctx context.Context, on *reshaper, key keyset.Key, column string, of wal.MsgKind) (d wal.Datum, err error) {
	if d.Kind = wal.DatumNull; of == wal.MsgUpdate {
		d.Kind = wal.DatumUnchanged
	}
	err = schema.ReadRows(ctx, on.conn, r.table, r.key, []keyset.Key{key}, []string{column}, func(_ int, _ string, values [][]byte) error {
		if d = (wal.Datum{Kind: wal.DatumText, Text: values[0]}); d.Text == nil {
			d.Kind = wal.DatumNull
		}
		return nil
	})
	return d, err
}
