package replay

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// retypedSQL selects those of the columns $2 of table $1 whose type is no longer the logged one ($3), or is an enum, whose
// labels may have been renamed. For each it returns a cast, if the new type may not accept the old text (1.50 is not an
// integer, nor 5 a boolean), and whether the type may still reject a value. That is false for string types and for changes
// between numeric types. It is also false for types whose input function may run user code, which are never probed.
const retypedSQL = `SELECT w.at - 1, format_type(y.oid, NULL), y.typname,
	CASE WHEN w.was <> y.oid AND k.oid < 16384 AND (y.typcategory = 'B' OR y.typcategory = 'N' AND w.was <> ALL ('{int2,int4,int8}'::regtype[]))
		THEN format('::%s::%s::text', format_type(w.was, -1), format_type(y.oid, -1)) END,
	(y.oid < 16384 OR e.oid IS NOT NULL) AND y.typcategory <> 'S' AND (y.typcategory <> 'N' OR o.typcategory IS DISTINCT FROM 'N')
FROM unnest($2::text[], $3::oid[]) WITH ORDINALITY w(name, was, at) JOIN pg_attribute a ON a.attrelid = $1::oid AND a.attname = w.name
JOIN pg_type y ON y.oid = a.atttypid LEFT JOIN pg_type o ON o.oid = w.was LEFT JOIN pg_type e ON e.oid IN (y.oid, y.typelem) AND e.typtype = 'e'
LEFT JOIN pg_cast k ON (k.castsource, k.casttarget) = (w.was, y.oid)
WHERE w.was <> y.oid OR e.oid IS NOT NULL`

// retyped describes the columns of a relation whose type has changed on both nodes, by column position.
type retyped struct {
	// casts holds SQL cast expressions. strict holds the current types that may reject an old value.
	casts, strict map[int]string
	// converted has Converted.At for the columns that both nodes have converted.
	converted map[int]int64
	// valid caches whether such a type accepts a value. For an enum, that saves a round trip for each row.
	valid map[typedText]bool
	// table and key are the table's definition and key on the origin. They are nil unless values may have
	// to be read from there.
	table *schema.Table
	key   []schema.KeyColumn
}

// invalidRows holds, by table and key, the rows that a CHECK or NOT NULL constraint on the target has rejected. The origin
// wrote them before it had that constraint, and may have corrected them since.
type invalidRows map[topology.TableName]map[string]bool

// add records the row that a constraint has rejected in c, and reports whether it was not recorded before.
func (all invalidRows) add(c *apply.Clash) bool {
	table, id := c.Op.Table.Rel.Table, c.Row().ID()
	if all[table] == nil {
		all[table] = map[string]bool{}
	}
	known := all[table][id]
	all[table][id] = true
	return !known
}

type typedText struct{ typ, text string }

// maxCached limits the number of entries in retyped.valid, and maxCachedLength the length of a cached value.
const maxCached, maxCachedLength = 1000, 256

// presentChange converts a change to the table's current definition. It returns nil if nothing remains to be applied.
func (l *backlogPass) presentChange(ctx context.Context, b *apply.Table, m *wal.Change) (_ *wal.Change, err error) {
	if l.reshaper == nil {
		return m, nil
	}
	r, known := l.retyped.Of(m.Rel)
	if !known {
		*r, err = readRetyped(ctx, l.reshaper.conn, b, m.Rel)
		if err == nil {
			r.converted, err = l.readConverted(ctx, b, m.Rel)
		}
	}
	m = l.reshaper.widened(m)
	invalid := l.invalid[b.Rel.Table]
	takes := len(r.strict)+len(r.converted)+len(invalid)+len(refusedNulls(b, m.New)) > 0
	if err == nil && takes && r.table == nil {
		err = r.readKey(ctx, l.reshaper.conn, b)
	}
	if err == nil && (takes || len(r.casts) > 0) {
		own := *m
		own.Raw, own.Old, own.New = nil, slices.Clone(m.Old), slices.Clone(m.New)
		err = r.cast(ctx, l.reshaper.conn, own.Old, own.New)
		if err == nil {
			m, err = r.takeRefused(ctx, l.reshaper, b, &own, invalid)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("a row of table %s was written before a column's type was altered, and cannot be converted to the new type (%w); "+
			"if its value does not fit, rebuild the node that lacks the row: healer node rebuild %s --dry-run", b.Rel.Table, err, l.node)
	}
	return m, nil
}

// refusedNulls returns the positions at which a row has NULL in a column that is NOT NULL on the target.
func refusedNulls(b *apply.Table, row wal.Tuple) (out []int) {
	for at, d := range row {
		if d.Kind != wal.DatumNull {
			continue
		}
		if c, _ := b.Tab.Column(b.Rel.Columns[at].Name); c.NotNull {
			out = append(out, at)
		}
	}
	return out
}

func readRetyped(ctx context.Context, conn *pgconn.PgConn, b *apply.Table, logged *wal.Relation) (retyped, error) {
	r := retyped{casts: map[int]string{}, strict: map[int]string{}, valid: map[typedText]bool{}}
	got, err := db.Query(ctx, conn, retypedSQL, strconv.AppendUint(nil, uint64(logged.ID), 10), db.TextArray(b.Rel.Names()), wal.TypeArray(logged))
	for _, row := range got {
		at, _ := strconv.Atoi(string(row[0])) // the server has generated this number
		c, _ := b.Tab.Column(b.Rel.Columns[at].Name)
		typ, builtin := string(row[1]), c.BuiltinType == string(row[2])
		if builtin && row[3] != nil {
			r.casts[at] = string(row[3])
		}
		if (builtin || c.Type == typ) && db.IsTrue(row[4]) && !b.Whole && !slices.Contains(b.KeyColumns(), c.Name) {
			r.strict[at] = typ
		}
	}
	return r, err
}

func (r *retyped) readKey(ctx context.Context, conn *pgconn.PgConn, b *apply.Table) (err error) {
	r.table, err = schema.ReadTable(ctx, conn, b.Rel.Table)
	if r.table != nil {
		r.key = r.table.KeyOn(b.KeyColumns())
	}
	return err
}

// cast converts values with the same cast that converted the table's existing rows.
func (r *retyped) cast(ctx context.Context, conn *pgconn.PgConn, rows ...wal.Tuple) error {
	var values []*wal.Datum
	var statements []db.Statement
	for _, row := range rows {
		for at, cast := range r.casts {
			if at < len(row) && row[at].Kind == wal.DatumText {
				values, statements = append(values, &row[at]), append(statements, db.Statement{SQL: "SELECT $1" + cast, Params: [][]byte{row[at].Text}})
			}
		}
	}
	got, err := db.AskAll(ctx, conn, statements...)
	for i, result := range got {
		*values[i] = datumOf(result[0][0])
	}
	return err
}

func datumOf(text []byte) wal.Datum {
	if text == nil {
		return wal.Datum{Kind: wal.DatumNull}
	}
	return wal.Datum{Kind: wal.DatumText, Text: text}
}

// takeRefused replaces the values of a change that the current column cannot accept at all, for example after ALTER TYPE ...
// USING CASE ('paid' is not an integer), RENAME VALUE or SET NOT NULL. The parameter invalid holds the keys of the rows that a
// CHECK or NOT NULL constraint on the target has rejected; in such a row, all non-key values are replaced. The node that
// committed the change has converted its own rows by now, so the new values are read from there. If that node no longer has the
// row, an UPDATE leaves these columns unchanged and an INSERT is skipped. Stale values are read from there too.
func (r *retyped) takeRefused(ctx context.Context, on *reshaper, b *apply.Table, m *wal.Change, invalid map[string]bool) (*wal.Change, error) {
	if r.key == nil || m.New == nil {
		return m, nil
	}
	key, keyed := b.KeyOf(m.New)
	refused, err := r.refused(ctx, on.conn, m.New)
	refused = append(refused, refusedNulls(b, m.New)...)
	if keyed && invalid[key.ID()] {
		refused = nonKeyColumns(b)
	}
	refused = slices.DeleteFunc(refused, func(at int) bool { return !slices.Contains(r.table.Stored(), b.Rel.Columns[at].Name) })
	taken := slices.Concat(refused, r.stale(m))
	if err != nil || !keyed || len(taken) == 0 {
		return m, err
	}
	for _, at := range refused {
		m.New[at] = wal.Datum{Kind: wal.DatumUnchanged}
	}
	var names []string
	for _, at := range taken {
		names = append(names, b.Rel.Columns[at].Name)
	}
	found := false
	err = schema.ReadRows(ctx, on.conn, r.table, r.key, []keyset.Key{key}, names, func(_ int, _ string, values [][]byte) error {
		for i, at := range taken {
			m.New[at], found = datumOf(values[i]), true
		}
		return nil
	})
	if !found && len(refused) > 0 && m.Kind == wal.MsgInsert {
		return nil, err
	}
	return m, err
}

// nonKeyColumns returns the positions of the columns that are not part of the key.
func nonKeyColumns(b *apply.Table) (out []int) {
	for at := range b.Rel.Columns {
		if !slices.Contains(b.KeyAt, at) {
			out = append(out, at)
		}
	}
	return out
}

// refused returns the positions of the values that their columns' current types reject.
func (r *retyped) refused(ctx context.Context, conn *pgconn.PgConn, row wal.Tuple) (out []int, _ error) {
	var asked []int
	var statements []db.Statement
	for at, typ := range r.strict {
		if at >= len(row) || row[at].Kind != wal.DatumText {
			continue
		}
		if valid, known := r.valid[typedText{typ, string(row[at].Text)}]; !known {
			asked = append(asked, at)
			statements = append(statements, db.Statement{SQL: "SELECT pg_input_is_valid($1, $2)", Params: [][]byte{row[at].Text, []byte(typ)}})
		} else if !valid {
			out = append(out, at)
		}
	}
	got, err := db.AskAll(ctx, conn, statements...)
	for i, answer := range got {
		at, valid := asked[i], db.IsTrue(answer[0][0])
		if len(r.valid) < maxCached && len(row[at].Text) <= maxCachedLength {
			r.valid[typedText{r.strict[at], string(row[at].Text)}] = valid
		}
		if !valid {
			out = append(out, at)
		}
	}
	return out, err
}
