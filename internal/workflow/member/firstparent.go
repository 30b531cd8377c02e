package member

import (
	"context"
	"fmt"
	"strings"
)

// A dump gives a table its inherited columns first, even one that the parent got later. SELECT * and an INSERT without a column list would
// then mean something else on the node. It also gives an inherited NOT NULL constraint the name that the first parent's has. A first
// parent that has all the columns decides their order and those names, and can be removed afterwards.

// heir is a table to which a dump would give another order of columns, or other names of constraints.
type heir struct{ Schema, Table, Columns string }

// heirsSQL selects those tables. Parents must agree on a column's storage, and on how it is generated.
const heirsSQL = `SELECT coalesce(jsonb_agg(t), '[]') FROM (
	SELECT relnamespace::regnamespace::text AS schema, quote_ident(relname) AS table, string_agg(concat_ws(' ', quote_ident(a.attname), format_type(a.atttypid, a.atttypmod),
		'STORAGE ' || ('{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb ->> parent.attstorage::text), 'COLLATE ' || nullif(a.attcollation, 0)::regcollation,
		(SELECT format('GENERATED ALWAYS AS (%s) %s', pg_get_expr(adbin, adrelid), CASE a.attgenerated WHEN 's' THEN 'STORED' END) FROM pg_attrdef
			WHERE a.attgenerated <> '' AND adrelid = coalesce(parent.attrelid, a.attrelid) AND adnum = coalesce(parent.attnum, a.attnum)),
		'CONSTRAINT ' || quote_ident(not_null.own) || ' NOT NULL'), ', ' ORDER BY a.attnum) AS columns
	FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
	LEFT JOIN LATERAL (SELECT inhseqno, p.attrelid, p.attnum, p.attstorage FROM pg_inherits JOIN pg_attribute p ON p.attrelid = inhparent AND p.attname = a.attname
		WHERE inhrelid = c.oid ORDER BY inhseqno LIMIT 1) parent ON true
	LEFT JOIN LATERAL (SELECT own.conname, theirs.conname FROM pg_inherits JOIN pg_attribute p ON p.attrelid = inhparent AND p.attname = a.attname
		JOIN pg_constraint theirs ON (theirs.conrelid, theirs.conkey[1], theirs.contype) = (inhparent, p.attnum, 'n') AND theirs.convalidated AND NOT theirs.connoinherit
		JOIN pg_constraint own ON (own.conrelid, own.conkey[1], own.contype) = (c.oid, a.attnum, 'n') AND NOT own.conislocal
		WHERE inhrelid = c.oid ORDER BY inhseqno LIMIT 1) not_null(own, theirs) ON true
	WHERE relkind IN ('r', 'f') AND NOT relispartition AND c.oid IN (SELECT inhrelid FROM pg_inherits)
	GROUP BY c.oid HAVING array_agg(a.attnum ORDER BY a.attnum) <> array_agg(a.attnum ORDER BY inhseqno, parent.attnum, a.attnum)
		OR bool_or(not_null.own <> not_null.theirs)) t`

// withFirstParents gives those tables such a parent in a script of pg_restore.
func (r *filling) withFirstParents(ctx context.Context, script string) (string, error) {
	var tables []heir
	if err := r.Servers[r.source].JSON(ctx, &tables, heirsSQL); err != nil {
		return "", err
	}
	byName := map[string]heir{}
	for _, t := range tables {
		byName[t.Schema+"."+t.Table] = t
	}
	return r.rewrite(script, func(sql string) string {
		if t, is := byName[createdTable(sql)]; is {
			return t.create(sql)
		}
		return sql
	}), nil
}

func (t heir) create(sql string) string {
	head, parents, inherits := strings.Cut(sql, ")\nINHERITS (")
	parents, rest, ends := strings.Cut(parents, ";\n")
	if !inherits || !ends {
		return sql
	}
	return fmt.Sprintf("CREATE TABLE %[1]s (%[2]s);\n%[3]s)\nINHERITS (%[1]s, %[4]s;\nALTER TABLE %[5]s NO INHERIT %[1]s;\nDROP TABLE %[1]s;\n%[6]s",
		t.Schema+".healer_first_parent", t.Columns, head, parents, t.Schema+"."+t.Table, rest)
}
