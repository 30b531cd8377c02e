package member

import (
	"context"
	"strings"
)

// From PostgreSQL 18 on, NOT NULL constraints have names, which migrations use. A dump does not keep all of them, and an inherited
// constraint cannot be renamed. So each must be created under its name; withFirstParents does that for valid inherited ones.

// sharedNamesSQL selects, by table, the NOT NULL constraints that a dump leaves unnamed although their name occurs again in the schema,
// as it does after CREATE TABLE … LIKE. If the other table is created first, PostgreSQL appends a number.
const sharedNamesSQL = `SELECT coalesce(jsonb_object_agg(name, constraints), '{}') FROM (
	SELECT format('%s.%I', relnamespace::regnamespace, relname) AS name,
		string_agg(format('CONSTRAINT %I %s,', conname, pg_get_constraintdef(k.oid)), ' ' ORDER BY attnum) AS constraints
	FROM (SELECT *, count(*) OVER (PARTITION BY connamespace, conname) AS uses FROM pg_constraint) k
	JOIN pg_class c ON c.oid = conrelid JOIN pg_attribute ON (attrelid, attnum) = (conrelid, conkey[1])
	WHERE contype = 'n' AND uses > 1 AND convalidated AND (conislocal OR relispartition) AND conname = concat(relname, '_', attname, '_not_null')
	GROUP BY relnamespace, relname) t`

// withNotNullNames names those constraints in a script of pg_restore. PostgreSQL merges each with the column's unnamed one.
func (r *filling) withNotNullNames(ctx context.Context, script string) (string, error) {
	var named map[string]string
	err := r.Servers[r.source].JSON(ctx, &named, sharedNamesSQL)
	return r.rewrite(script, func(sql string) string {
		if constraints, has := named[createdTable(sql)]; has {
			return strings.Replace(sql, " (\n", " (\n    "+constraints+"\n", 1)
		}
		return sql
	}), err
}

// familiesSQL describes the NOT NULL constraints of parents and children. A dump makes a valid one the child's own if its parents'
// are NOT VALID. It has to be made again, with those that inherit from it, unless an identity column keeps it from being dropped.
const familiesSQL = `WITH RECURSIVE levels(rel, level) AS (
		SELECT inhrelid, 1 FROM pg_inherits UNION SELECT inhrelid, level + 1 FROM pg_inherits JOIN levels ON inhparent = rel
	), not_null AS (
		SELECT k.oid, conrelid, conname, conislocal, convalidated, attname, attgenerated, attidentity, relispartition, relpartbound,
			format('%s.%I', relnamespace::regnamespace, relname) AS name, format('%s.healer_parent_%s', relnamespace::regnamespace, k.oid) AS lender
		FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid JOIN pg_attribute ON (attrelid, attnum) = (conrelid, conkey[1])
		WHERE contype = 'n' AND NOT connoinherit AND relpersistence <> 't' AND NOT ` + ofExtension + `
			AND conrelid IN (SELECT inhrelid FROM pg_inherits UNION ALL SELECT inhparent FROM pg_inherits)
	), links AS (
		SELECT child.oid, parent.oid AS above, parent.name, parent.conname = child.conname AS same_name, parent.convalidated
		FROM not_null child JOIN pg_inherits ON inhrelid = child.conrelid JOIN not_null parent ON (parent.conrelid, parent.attname) = (inhparent, child.attname)
	), family AS (
		SELECT oid, min(name) AS parent, bool_and(same_name) AS same_name, bool_or(convalidated) AS valid_parent FROM links GROUP BY oid
	), below(root, oid) AS (
		SELECT oid, oid FROM not_null JOIN family USING (oid) WHERE convalidated AND NOT (conislocal OR relispartition OR valid_parent)
		UNION SELECT root, links.oid FROM below JOIN links ON above = below.oid
	), again AS (
		SELECT oid, bool_or(root = oid) AS first FROM below WHERE root NOT IN (SELECT root FROM below JOIN not_null USING (oid) WHERE attidentity <> '') GROUP BY oid
	)`

// inheritedSQL selects the statements that give those constraints the source's names, and make them inherited or the table's own as
// they are there. NOT VALID ones are added to children first: a child that has none gets its parent's name, and cannot get another.
// What is added to a child is its own, so an inherited one comes from a parent that is removed again, or a partition is attached anew.
const inheritedSQL = familiesSQL + `, steps AS (
		SELECT turn, depth, oid, sql
		FROM not_null LEFT JOIN family USING (oid) LEFT JOIN again USING (oid) LEFT JOIN (SELECT rel, max(level) FROM levels GROUP BY rel) d(rel, depth) ON rel = conrelid,
		LATERAL (SELECT (NOT convalidated OR first IS NOT NULL) AND (conislocal OR NOT same_name) AS added, NOT (conislocal OR relispartition) AND attgenerated = '' AS lent,
			format('ADD CONSTRAINT %I NOT NULL %I NOT VALID', conname, attname) AS addition, obj_description(oid, 'pg_constraint') AS comment) k,
		LATERAL (
			SELECT 0, format('ALTER TABLE %s ALTER %I DROP NOT NULL;', name, attname) WHERE first
			UNION ALL SELECT 1, format('ALTER TABLE %s %s;', name, addition) WHERE added AND NOT lent
			UNION ALL SELECT 1, format('CREATE TABLE %1$s AS SELECT %3$I FROM ONLY %2$s WITH NO DATA; ALTER TABLE %2$s INHERIT %1$s; ALTER TABLE %1$s %4$s;',
				lender, name, attname, addition) WHERE added AND lent
			UNION ALL SELECT 2, format('ALTER TABLE %2$s NO INHERIT %1$s; DROP TABLE %1$s;', lender, name) WHERE added AND lent
			UNION ALL SELECT 2, format('ALTER TABLE %1$s DETACH PARTITION %2$s; ALTER TABLE %1$s ATTACH PARTITION %2$s %3$s;', parent, name, pg_get_expr(relpartbound, conrelid))
				WHERE relispartition AND NOT (conislocal OR valid_parent) AND (added OR convalidated)
			UNION ALL SELECT 3, format('ALTER TABLE %s %s;', name, addition) WHERE relispartition AND conislocal AND parent IS NOT NULL
			UNION ALL SELECT 3, format('ALTER TABLE %s VALIDATE CONSTRAINT %I;', name, conname) WHERE first IS NOT NULL
			UNION ALL SELECT 3, format('COMMENT ON CONSTRAINT %I ON %s IS %L;', conname, name, comment) WHERE first IS NOT NULL AND comment IS NOT NULL
		) s(turn, sql))
	SELECT to_jsonb(coalesce(string_agg(sql || E'\n', '' ORDER BY turn, depth DESC NULLS LAST, oid, sql), '')) FROM steps`

// inheritedNotNulls returns those statements. They run after the rows, before the dump's own, which then find nothing to do.
func (r *filling) inheritedNotNulls(ctx context.Context) (sql string, err error) {
	err = r.Servers[r.source].JSON(ctx, &sql, inheritedSQL)
	return sql, err
}
