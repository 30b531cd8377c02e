package integrity

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// drawnSQL selects the columns of a table whose values may come from a sequence without showing which. These are numeric
// columns, if some sequence exists that only a trigger or an application can be calling, and other columns whose default calls
// a sequence.
const drawnSQL = `SELECT a.attname FROM pg_catalog.pg_attribute a WHERE a.attrelid = $1::regclass AND a.attnum > 0 AND NOT a.attisdropped
AND CASE WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype, 'numeric'::regtype) THEN EXISTS (
	SELECT FROM pg_catalog.pg_class s WHERE s.relkind = 'S' AND s.relpersistence <> 't'
	AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend p WHERE p.classid = 'pg_catalog.pg_class'::regclass AND p.objid = s.oid
		AND p.deptype IN ('i', 'e'))
	AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend p WHERE p.refclassid = 'pg_catalog.pg_class'::regclass AND p.refobjid = s.oid
		AND p.classid IN ('pg_catalog.pg_attrdef'::regclass, 'pg_catalog.pg_type'::regclass)))
ELSE EXISTS (
	SELECT FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_depend p ON p.classid = 'pg_catalog.pg_attrdef'::regclass AND p.objid = d.oid
	JOIN pg_catalog.pg_sequence s ON p.refclassid = 'pg_catalog.pg_class'::regclass AND s.seqrelid = p.refobjid
	WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum) END`

// Numbered reports whether the keys of a referenced table may come from a sequence that is not visibly attached to it, as with
// Hibernate. Two rows with the same key may then be different things, and neither may take over the other's children.
func (g *Guard) Numbered(ctx context.Context, conn *pgconn.PgConn) (bool, error) {
	if len(g.Incoming) == 0 {
		return false, nil
	}
	if g.numbered == nil {
		got, err := db.Query(ctx, conn, drawnSQL, []byte(g.table.SQL()))
		if err != nil {
			return false, err
		}
		g.numbered = new(slices.ContainsFunc(got, func(row [][]byte) bool { return g.ownsInKey(string(row[0])) }))
	}
	return *g.numbered, nil
}

// ownsInKey reports whether a column is part of the key, and is not a reference to another table.
func (g *Guard) ownsInKey(column string) bool {
	return slices.Contains(schema.KeyNames(g.key), column) &&
		!slices.ContainsFunc(g.Outgoing, func(f schema.ForeignKey) bool { return slices.Contains(f.ChildColumns, column) })
}
