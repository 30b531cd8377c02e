package replay

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"healer/internal/data/apply"
	"healer/internal/data/db"
	"healer/internal/data/wal"
)

// castsSQL selects the casts of those columns $2 of table $1 that were logged with the types $3, and now have a built-in type that
// may not read the old text: 1.50 is no integer, and 5 no boolean.
const castsSQL = `SELECT w.at - 1, format('::%s::%s::text', format_type(w.was, -1), format_type(y.oid, -1)), y.typname
FROM unnest($2::text[], $3::oid[]) WITH ORDINALITY w(name, was, at) JOIN pg_attribute a ON a.attrelid = $1::oid AND a.attname = w.name
JOIN pg_type y ON y.oid = a.atttypid JOIN pg_cast k ON (k.castsource, k.casttarget) = (w.was, y.oid)
WHERE k.oid < 16384 AND w.was <> y.oid AND (y.typcategory = 'B' OR y.typcategory = 'N' AND w.was <> ALL ('{int2,int4,int8}'::regtype[]))`

// presentChange returns a change of F in the shape that its table has now. Values of a column that has got another type on both
// nodes are cast, as the table's other rows were. Those that no cast converts are taken from F.
func (l *ownLog) presentChange(ctx context.Context, b *apply.Table, m *wal.Change) (*wal.Change, error) {
	if l.reshaper == nil {
		return m, nil
	}
	casts, known := l.casts.Of(m.Rel)
	var err error
	if !known {
		*casts, err = l.readCasts(ctx, b, m.Rel)
	}
	if err == nil && len(*casts) > 0 {
		cast := *m
		cast.Raw, cast.Old, cast.New = nil, slices.Clone(m.Old), slices.Clone(m.New)
		m, err = &cast, l.cast(ctx, *casts, cast.Old, cast.New)
	}
	if err == nil {
		m, err = l.convertedOnProvider(ctx, b, m)
	}
	if err != nil {
		return nil, fmt.Errorf("cast a row of %s to its present types: %w", b.Rel.Table, err)
	}
	return l.reshaper.widened(m), nil
}

// readCasts returns them by the position of their column.
func (l *ownLog) readCasts(ctx context.Context, b *apply.Table, logged *wal.Relation) (map[int]string, error) {
	got, err := l.askAboutTypes(ctx, castsSQL, b, logged)
	casts := map[int]string{}
	for _, row := range got {
		var at int64
		if err := db.Numbers(row[:1], &at); err != nil {
			return nil, err
		}
		if c, _ := b.Tab.Column(b.Rel.Columns[at].Name); c.BuiltinType == string(row[2]) {
			casts[int(at)] = string(row[1])
		}
	}
	return casts, err
}

// askAboutTypes runs a query on F with a table, the present names of its columns, and the types with which they were logged.
func (l *ownLog) askAboutTypes(ctx context.Context, sql string, b *apply.Table, logged *wal.Relation) (db.Rows, error) {
	var types []string
	for _, c := range logged.Columns {
		types = append(types, strconv.FormatUint(uint64(c.Type), 10))
	}
	return db.Query(ctx, l.reshaper.conn, sql, strconv.AppendUint(nil, uint64(logged.ID), 10), db.TextArray(b.Rel.Names()), db.TextArray(types))
}

func (l *ownLog) cast(ctx context.Context, casts map[int]string, rows ...wal.Tuple) error {
	var values []*wal.Datum
	var statements []db.Statement
	for _, row := range rows {
		for at, cast := range casts {
			if at < len(row) && row[at].Kind == wal.DatumText {
				values, statements = append(values, &row[at]), append(statements, db.Statement{SQL: "SELECT $1" + cast, Params: [][]byte{row[at].Text}})
			}
		}
	}
	got, err := db.AskAll(ctx, l.reshaper.conn, statements...)
	for i, result := range got {
		if values[i].Text = result[0][0]; values[i].Text == nil {
			values[i].Kind = wal.DatumNull
		}
	}
	return err
}
