package schema

import (
	"cmp"

	"healer/internal/sql/db"
)

// UniqueIndex is a unique index.
type UniqueIndex struct {
	Name    string
	Columns []KeyColumn
	// Predicate is the condition of a partial index, as SQL; else it is empty.
	Predicate string
	// Identifies is set for the primary key and the replica identity index, unless they are deferrable.
	Identifies       bool
	NullsNotDistinct bool
}

// KeyColumn is a column of a key with the equality operator of its index, which for user
// types may be outside pg_catalog.
type KeyColumn struct {
	Name, Type, EqualityOperator string
	// OperandType is the type that the index compares: for a domain its base type. It is empty without an index.
	OperandType string
	// Expression is set instead of Name where an index has one. It names columns without their table.
	Expression string
	// Temporal is set for the columns of a key WITHOUT OVERLAPS.
	Temporal bool
}

// SQL is the column or the expression, without a table's alias.
func (c KeyColumn) SQL() string { return cmp.Or(c.Expression, QuoteIdent(c.Name)) }

// The queries list the columns of unique indexes, the primary key first. To print an expression or a predicate locks
// the table, but a key has neither. A key WITHOUT OVERLAPS has a GiST index, whose strategies have no fixed numbers.
const (
	uniquesQuery = indexColumns + indexOrder
	plainQuery   = indexColumns + " AND i.indimmediate AND i.indpred IS NULL AND i.indexprs IS NULL" + indexOrder
	keysQuery    = indexColumns + " AND " + identifies + indexOrder
	identifies   = "(i.indisprimary OR i.indisreplident) AND i.indimmediate"
	indexOrder   = " ORDER BY i.indisprimary DESC, i.indexrelid, x.attnum"
	indexColumns = `
SELECT (SELECT relname FROM pg_catalog.pg_class WHERE oid = i.indexrelid),
       CASE WHEN i.indpred IS NOT NULL THEN pg_catalog.pg_get_expr(i.indpred, i.indrelid) END,
       ` + identifies + `, i.indnullsnotdistinct,
       a.attname, pg_catalog.format_type(coalesce(a.atttypid, x.atttypid), -1), op.nspname, op.oprname,
       CASE WHEN a.attname IS NULL THEN pg_catalog.pg_get_indexdef(i.indexrelid, x.attnum, false) END, i.indisexclusion,
       pg_catalog.format_type(op.opcintype, -1)
FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_class c ON c.oid = i.indrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
JOIN pg_catalog.pg_attribute x ON x.attrelid = i.indexrelid AND x.attnum BETWEEN 1 AND i.indnkeyatts
LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[x.attnum - 1]
CROSS JOIN LATERAL (SELECT (SELECT nspname FROM pg_catalog.pg_namespace WHERE oid = o.oprnamespace), o.oprname, oc.opcintype
  FROM pg_catalog.pg_opclass oc
  JOIN pg_catalog.pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype
  JOIN pg_catalog.pg_operator o ON o.oid = ao.amopopr
  WHERE oc.oid = i.indclass[x.attnum - 1] AND CASE WHEN i.indisexclusion THEN o.oprname = '=' ELSE ao.amopstrategy = 3 END
  LIMIT 1) AS op
WHERE n.nspname = w.schema AND c.relname = w.name AND c.relkind IN ('r', 'p') AND i.indisunique AND i.indisvalid`
)

func parseIndexes(rows db.Rows) (out []UniqueIndex) {
	for _, r := range rows {
		if name := string(r[0]); len(out) == 0 || out[len(out)-1].Name != name {
			out = append(out, UniqueIndex{
				Name: name, Predicate: string(r[1]), Identifies: db.IsTrue(r[2]), NullsNotDistinct: db.IsTrue(r[3]),
			})
		}
		u := &out[len(out)-1]
		u.Columns = append(u.Columns, KeyColumn{
			Name: string(r[4]), Type: string(r[5]), EqualityOperator: operator(r[6], r[7]), Expression: string(r[8]), Temporal: db.IsTrue(r[9]),
			OperandType: string(r[10]),
		})
	}
	return out
}
