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

// unvalidatedSQL selects the statements that add the NOT VALID constraints, children first: a child that has none gets its parent's
// name, and cannot get another. A constraint that is added to a child counts as its own, so an inherited one comes from a parent that
// is removed again, and a partition is attached anew.
const unvalidatedSQL = `WITH RECURSIVE levels(rel, level) AS (
		SELECT inhrelid, 1 FROM pg_inherits UNION SELECT inhrelid, level + 1 FROM pg_inherits JOIN levels ON inhparent = rel
	), not_null AS (
		SELECT k.oid, conrelid, conname, conislocal, convalidated, attname, attgenerated, relispartition, relpartbound,
			format('%s.%I', relnamespace::regnamespace, relname) AS name, format('%s.healer_parent_%s', relnamespace::regnamespace, k.oid) AS lender
		FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid JOIN pg_attribute ON (attrelid, attnum) = (conrelid, conkey[1])
		WHERE contype = 'n' AND relpersistence <> 't' AND NOT ` + ofExtension + `
			AND conrelid IN (SELECT inhrelid FROM pg_inherits UNION ALL SELECT inhparent FROM pg_inherits)
	), family AS (
		SELECT child.oid, min(parent.name) AS parent, bool_and(parent.conname = child.conname) AS same_name, bool_or(parent.convalidated) AS valid_parent
		FROM not_null child JOIN pg_inherits ON inhrelid = child.conrelid JOIN not_null parent ON (parent.conrelid, parent.attname) = (inhparent, child.attname)
		GROUP BY child.oid
	), steps AS (
		SELECT turn, depth, oid, sql
		FROM not_null LEFT JOIN family USING (oid) LEFT JOIN (SELECT rel, max(level) FROM levels GROUP BY rel) d(rel, depth) ON rel = conrelid,
		LATERAL (SELECT NOT convalidated AND (conislocal OR NOT same_name) AS added, NOT conislocal AND NOT relispartition AND attgenerated = '' AS lent,
			format('ADD CONSTRAINT %I %s', conname, pg_get_constraintdef(oid)) AS addition) k,
		LATERAL (
			SELECT 1, format('ALTER TABLE %s %s;', name, addition) WHERE added AND NOT lent
			UNION ALL SELECT 1, format('CREATE TABLE %1$s AS SELECT %3$I FROM ONLY %2$s WITH NO DATA; ALTER TABLE %2$s INHERIT %1$s; ALTER TABLE %1$s %4$s;',
				lender, name, attname, addition) WHERE added AND lent
			UNION ALL SELECT 2, format('ALTER TABLE %2$s NO INHERIT %1$s; DROP TABLE %1$s;', lender, name) WHERE added AND lent
			UNION ALL SELECT 2, format('ALTER TABLE %1$s DETACH PARTITION %2$s; ALTER TABLE %1$s ATTACH PARTITION %2$s %3$s;', parent, name, pg_get_expr(relpartbound, conrelid))
				WHERE relispartition AND NOT conislocal AND NOT valid_parent AND (added OR convalidated)
		) s(turn, sql))
	SELECT to_jsonb(coalesce(string_agg(sql || E'\n', '' ORDER BY turn, depth DESC NULLS LAST, oid), '')) FROM steps`

// unvalidatedNotNulls returns those statements. They run after the rows, before the dump's own, which then find nothing to do.
func (r *filling) unvalidatedNotNulls(ctx context.Context) (sql string, err error) {
	err = r.Servers[r.source].JSON(ctx, &sql, unvalidatedSQL)
	return sql, err
}
