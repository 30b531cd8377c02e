package schema

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
)

// OtherRow is the row that already has a unique value.
type OtherRow struct {
	// Key is for messages, ID has the same values in the order of the key's columns; Xmin
	// is its version.
	Key  map[string]string
	ID   keyset.Key
	By   keyset.Stamp
	Xmin string
	// Relation is the table or partition that stores it.
	Relation uint32
	// Own is set when the refused transaction itself wrote the row.
	Own bool
	// Undated is set when nothing shows whether it was written before or after the refused row.
	Undated bool
	// Value is the unique value that the row has.
	Value *UniqueValue
}

// String describes the row for an operator.
func (r *OtherRow) String() string {
	parts := make([]string, 0, len(r.Key))
	for _, name := range slices.Sorted(maps.Keys(r.Key)) {
		parts = append(parts, name+"="+r.Key[name])
	}
	return "row (" + strings.Join(parts, ", ") + "), written by " + db.Written(r.By)
}

// Holder returns the row that already has the unique value, or the one that conflicts by
// an exclusion constraint; nil for other violations, or if the row is no longer found.
// The error's detail has the values, in any language: "Key (a, b)=(1, x) already
// exists.", and for an exclusion those of the existing row at the end.
func Holder(ctx context.Context, conn *pgconn.PgConn, authors map[uint32]string, key []KeyColumn, pg *pgconn.PgError) *OtherRow {
	return Indexes{}.Holder(ctx, conn, authors, key, pg)
}

// Indexes remembers the violated indexes of one server, by schema and name.
type Indexes map[[2]string][][][]byte

// Holder is the function of that name, but reads each index only once.
func (x Indexes) Holder(ctx context.Context, conn *pgconn.PgConn, authors map[uint32]string, key []KeyColumn, pg *pgconn.PgError) *OtherRow {
	value, err := x.violated(ctx, conn, pg)
	if err != nil || value == nil || len(key) == 0 {
		return nil
	}
	row, _ := value.Holder(ctx, conn, authors, key)
	return row
}

// UniqueValue is a value in a unique or exclusion index. It can be looked for on any node.
type UniqueValue struct {
	// Columns are the columns or expressions of the index, Text has their values.
	Columns []string
	Text    string

	table, predicate string
	equals           []string
	nullsCollide     bool
}

// violated returns the value of the existing row in a violation; nil if it names none.
func (x Indexes) violated(ctx context.Context, conn *pgconn.PgConn, pg *pgconn.PgError) (_ *UniqueValue, err error) {
	text, ok := existingValues(pg)
	if !ok {
		return nil, nil
	}
	name := [2]string{pg.SchemaName, pg.ConstraintName}
	if x[name] == nil {
		x[name], err = db.Query(ctx, conn, indexQuery, []byte(pg.SchemaName), []byte(pg.ConstraintName))
	}
	index := x[name]
	if err != nil || len(index) == 0 {
		return nil, err
	}
	v := &UniqueValue{
		Text: text, table: QuoteIdent(pg.SchemaName) + "." + QuoteIdent(pg.TableName), predicate: string(index[0][1]), nullsCollide: db.IsTrue(index[0][3]),
	}
	for _, r := range index {
		v.Columns, v.equals = append(v.Columns, string(r[0])), append(v.equals, string(r[2]))
	}
	return v, nil
}

// match renders the condition that a row has the value, with its parameters. It can use the index unless
// the text is ambiguous: a value has a comma itself, or may be NULL.
func (v *UniqueValue) match() (string, [][]byte) {
	values := []string{v.Text}
	if len(v.Columns) > 1 {
		values = strings.Split(v.Text, ", ")
	}
	var parts []string
	if len(values) != len(v.Columns) || v.nullsCollide && slices.Contains(values, "null") || len(values) > 1 && slices.Contains(v.equals, "") {
		for _, c := range v.Columns {
			parts = append(parts, "CASE WHEN ("+c+") IS NULL THEN 'null' ELSE pg_catalog.concat("+c+") END")
		}
		return "pg_catalog.concat_ws(', ', " + strings.Join(parts, ", ") + ") = $1" + v.notNull(), [][]byte{[]byte(v.Text)}
	}
	var params [][]byte
	for i, c := range v.Columns {
		parts, params = append(parts, "("+c+") "+cmp.Or(v.equals[i], "=")+" $"+strconv.Itoa(i+1)), append(params, []byte(values[i]))
	}
	return strings.Join(parts, " AND "), params
}

// notNull renders the condition that keeps NULL from being taken for the text "null" where it cannot collide.
func (v *UniqueValue) notNull() string {
	if v.nullsCollide {
		return ""
	}
	return " AND pg_catalog.num_nulls(" + strings.Join(v.Columns, ", ") + ") = 0"
}

// Holder returns the row that has the value; nil if there is none.
func (v *UniqueValue) Holder(ctx context.Context, conn *pgconn.PgConn, authors map[uint32]string, key []KeyColumn) (*OtherRow, error) {
	match, params := v.match()
	names := make([]string, len(key))
	for i, k := range key {
		names[i] = "t." + QuoteIdent(k.Name)
	}
	// age() is at most 0 for rows that the current transaction wrote.
	got, err := db.Query(ctx, conn, "SELECT "+db.StampOf("t")+", t.xmin, pg_catalog.age(t.xmin) <= 0, t.tableoid, "+strings.Join(names, ", ")+
		" FROM "+v.table+" AS t WHERE "+match+" AND ("+v.predicate+") LIMIT 1", params...)
	if err != nil || len(got) == 0 {
		return nil, err
	}
	var relation int64
	if err := db.Numbers(got[0][3:], &relation); err != nil {
		return nil, err
	}
	found := make(keyset.Key, len(key))
	for i := range key {
		found[i] = string(got[0][i+4])
	}
	return &OtherRow{
		Key: NamedKey(key, found, false), ID: found, Value: v, By: db.ParseStamp(string(got[0][0]), authors),
		Xmin: string(got[0][1]), Own: db.IsTrue(got[0][2]), Relation: uint32(relation), //nolint:gosec // an oid
	}, nil
}

// ReadHolder returns the columns or expressions of the index in a unique violation, and some columns of the row that has the
// value. index is nil if the error names no value, and values if no row has it any more.
func (x Indexes) ReadHolder(ctx context.Context, conn *pgconn.PgConn, pg *pgconn.PgError, columns []string) (index []string, values [][]byte, err error) {
	v, err := x.violated(ctx, conn, pg)
	if err != nil || v == nil {
		return nil, nil, err
	}
	match, params := v.match()
	got, err := db.Query(ctx, conn, "SELECT "+ColumnList(columns)+" FROM "+v.table+" AS t WHERE "+match+" AND ("+v.predicate+") LIMIT 1", params...)
	if len(got) > 0 {
		values = got[0]
	}
	return v.Columns, values, err
}

// indexQuery selects the columns or expressions of a unique or exclusion index, its predicate,
// their equality operators where a parameter fits them, and whether NULLs collide.
const indexQuery = `
SELECT pg_catalog.pg_get_indexdef(i.indexrelid, k.pos, true), coalesce(pg_catalog.pg_get_expr(i.indpred, i.indrelid, true), 'true'),
	(SELECT pg_catalog.format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) FROM pg_catalog.pg_opclass oc
		JOIN pg_catalog.pg_amop a ON a.amopfamily = oc.opcfamily AND a.amoplefttype = oc.opcintype AND a.amoprighttype = oc.opcintype AND a.amopstrategy = 3
		JOIN pg_catalog.pg_operator o ON o.oid = a.amopopr
		WHERE oc.oid = i.indclass[k.pos - 1] AND NOT i.indisexclusion AND oc.opcintype <> 'record'::regtype),
	(pg_catalog.to_jsonb(i) ->> 'indnullsnotdistinct')::boolean
FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
CROSS JOIN LATERAL pg_catalog.generate_series(1, i.indnkeyatts) AS k(pos)
WHERE n.nspname = $1 AND c.relname = $2 AND (i.indisunique OR i.indisexclusion)
ORDER BY k.pos`

// existingValues returns the values of the existing row in a violation's detail.
func existingValues(pg *pgconn.PgError) (string, bool) {
	_, values, ok := strings.Cut(pg.Detail, ")=(")
	switch pg.Code {
	case db.UniqueViolation:
	case db.ExclusionViolation:
		at := strings.LastIndex(values, ")=(")
		if at < 0 {
			return "", false
		}
		values = values[at+len(")=("):]
	default:
		return "", false
	}
	end := strings.LastIndexByte(values, ')')
	if !ok || end < 0 {
		return "", false
	}
	return values[:end], true
}
