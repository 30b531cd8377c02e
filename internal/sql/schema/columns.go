package schema

import (
	"strings"

	"healer/internal/sql/db"
)

// columnsQuery selects the system column ctid of a table that has no other, so that it has a row too.
func columnsQuery() string {
	return `
SELECT c.relkind = 'p', a.attname, pg_catalog.format_type(a.atttypid, -1),
       a.attgenerated <> '', a.attidentity = 'a', c.identified,
       (SELECT n.nspname FROM pg_catalog.pg_namespace n WHERE n.oid = op.oprnamespace), op.oprname,
       (SELECT o.option FROM pg_catalog.unnest(a.attoptions) AS o(option) WHERE pg_catalog.starts_with(o.option, 'delta_apply_function=')),
       ` + AlteredAt("a") + `,
       (SELECT ` + AlteredAt("s") + ` FROM pg_catalog.pg_attribute s WHERE s.attrelid = c.oid AND s.attnum = -1),
       (SELECT ` + AlteredAt("y") + ` FROM pg_catalog.pg_type y WHERE y.oid = c.reltype),
       (SELECT b.typname FROM pg_catalog.pg_type b WHERE b.oid = coalesce(nullif(ty.typbasetype, 0), ty.oid)
         AND b.typnamespace = 'pg_catalog'::regnamespace AND b.typtype = 'b'),
       a.attnotnull AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint nn
         WHERE nn.conrelid = c.oid AND nn.contype = 'n' AND NOT nn.convalidated AND a.attnum = ANY (nn.conkey) OFFSET 0),
       (SELECT NOT co.collisdeterministic FROM pg_catalog.pg_collation co WHERE co.oid = a.attcollation),
       a.attnum > 0
FROM (SELECT c.oid, c.relkind, c.reltype, ` + identitySQL + ` AS identified
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE n.nspname = w.schema AND c.relname = w.name AND c.relkind IN ('r', 'p') OFFSET 0) c
JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum >= -1 AND NOT a.attisdropped
  AND (a.attnum > 0 OR NOT EXISTS (SELECT FROM pg_catalog.pg_attribute u
    WHERE u.attrelid = a.attrelid AND u.attnum > 0 AND NOT u.attisdropped OFFSET 0))
JOIN pg_catalog.pg_type ty ON ty.oid = a.atttypid
LEFT JOIN (pg_catalog.pg_opclass oc
  JOIN pg_catalog.pg_am am ON am.oid = oc.opcmethod AND am.amname = 'btree'
  JOIN pg_catalog.pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amoplefttype = oc.opcintype
    AND ao.amoprighttype = oc.opcintype AND ao.amopstrategy = 3
  JOIN pg_catalog.pg_operator op ON op.oid = ao.amopopr)
  ON oc.opcdefault AND ty.typtype IN ('b', 'e') AND ty.typcategory <> 'A' AND oc.opcintype = CASE
    WHEN ty.typtype = 'e' THEN 'pg_catalog.anyenum'::regtype
    WHEN ty.oid = 'pg_catalog.varchar'::regtype THEN 'pg_catalog.text'::regtype
    ELSE ty.oid END
ORDER BY a.attnum`
}

func (t *Table) parseColumns(rows db.Rows) error {
	for _, r := range rows {
		t.Partitioned, t.HasReplicaIdentity = db.IsTrue(r[0]), db.IsTrue(r[5])
		c := Column{
			Name: string(r[1]), Type: string(r[2]), Generated: db.IsTrue(r[3]), GeneratedAlways: db.IsTrue(r[4]),
			EqualityOperator: operator(r[6], r[7]), DeltaApply: r[8] != nil, BuiltinType: string(r[12]), NotNull: db.IsTrue(r[13]),
			Nondeterministic: db.IsTrue(r[14]),
		}
		c.Sum = strings.EqualFold(string(r[8]), "delta_apply_function=spock.delta_apply")
		if err := db.Numbers(r[9:], &c.Altered, &t.Created, &t.Named); err != nil {
			return err
		}
		if db.IsTrue(r[15]) {
			t.Columns = append(t.Columns, c)
		}
	}
	return nil
}

// operator renders an operator so that it does not depend on the search path; empty for NULL.
func operator(schema, name []byte) string {
	if name == nil {
		return ""
	}
	return "OPERATOR(" + QuoteIdent(string(schema)) + "." + string(name) + ")"
}

// ColumnsJSON begins an expression for the columns of the table c as a JSON list of topology.Column, for a statement
// that must see them in one snapshot with other catalogs. Conditions on the row a of pg_attribute may follow, and
// then ")".
const ColumnsJSON = `(SELECT coalesce(jsonb_agg(jsonb_build_object('name', a.attname,
		'type', format_type(a.atttypid, a.atttypmod), 'category', y.typcategory) ORDER BY a.attnum), '[]')
	FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid
	WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped`
