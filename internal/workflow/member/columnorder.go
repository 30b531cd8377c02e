package member

import (
	"context"
	"fmt"
	"strings"
)

// A dump gives a table its inherited columns first, even one that the parent got later. SELECT * and an INSERT without a column list would
// then mean something else on the node. A first parent that has all the columns decides their order, and can be removed afterwards.

// reordered is a table whose columns a dump would put in another order.
type reordered struct{ Schema, Table, Columns string }

// reorderedSQL selects those tables. Parents must agree on a column's storage, and on how it is generated.
const reorderedSQL = `SELECT coalesce(jsonb_agg(t), '[]') FROM (
	SELECT relnamespace::regnamespace::text AS schema, quote_ident(relname) AS table, string_agg(concat_ws(' ', quote_ident(a.attname), format_type(a.atttypid, a.atttypmod),
		'STORAGE ' || ('{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb ->> parent.attstorage::text), 'COLLATE ' || nullif(a.attcollation, 0)::regcollation,
		(SELECT format('GENERATED ALWAYS AS (%s) %s', pg_get_expr(adbin, adrelid), CASE a.attgenerated WHEN 's' THEN 'STORED' END) FROM pg_attrdef
			WHERE a.attgenerated <> '' AND adrelid = coalesce(parent.attrelid, a.attrelid) AND adnum = coalesce(parent.attnum, a.attnum))), ', ' ORDER BY a.attnum) AS columns
	FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
	LEFT JOIN LATERAL (SELECT inhseqno, p.attrelid, p.attnum, p.attstorage FROM pg_inherits JOIN pg_attribute p ON p.attrelid = inhparent AND p.attname = a.attname
		WHERE inhrelid = c.oid ORDER BY inhseqno LIMIT 1) parent ON true
	WHERE relkind = 'r' AND NOT relispartition AND c.oid IN (SELECT inhrelid FROM pg_inherits)
	GROUP BY c.oid HAVING array_agg(a.attnum ORDER BY a.attnum) <> array_agg(a.attnum ORDER BY inhseqno, parent.attnum, a.attnum)) t`

// withColumnOrder makes a script of pg_restore create each table's columns in the source's order.
func (r *filling) withColumnOrder(ctx context.Context, script string) (string, error) {
	var tables []reordered
	if err := r.Servers[r.source].JSON(ctx, &tables, reorderedSQL); err != nil {
		return "", err
	}
	byLine := map[string]reordered{}
	for _, t := range tables {
		byLine["CREATE TABLE "+t.Schema+"."+t.Table+" ("] = t
		byLine["CREATE UNLOGGED TABLE "+t.Schema+"."+t.Table+" ("] = t
	}
	return r.rewrite(script, func(sql string) string {
		line, _, _ := strings.Cut(strings.TrimPrefix(sql, "\n"), "\n")
		if t, is := byLine[line]; is {
			return t.create(sql)
		}
		return sql
	}), nil
}

func (t reordered) create(sql string) string {
	head, parents, inherits := strings.Cut(sql, ")\nINHERITS (")
	parents, rest, ends := strings.Cut(parents, ";\n")
	if !inherits || !ends {
		return sql
	}
	return fmt.Sprintf("CREATE TABLE %[1]s (%[2]s);\n%[3]s)\nINHERITS (%[1]s, %[4]s;\nALTER TABLE %[5]s NO INHERIT %[1]s;\nDROP TABLE %[1]s;\n%[6]s",
		t.Schema+".healer_column_order", t.Columns, head, parents, t.Schema+"."+t.Table, rest)
}
