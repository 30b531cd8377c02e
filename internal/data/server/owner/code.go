package owner

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// Code is a function, operator or rule that another role controls, and that PostgreSQL would run with Healer's privileges when
// Healer writes a table. Reading the table can be enough: the planner evaluates calls with constant arguments in index
// expressions.
type Code struct {
	Role string `json:"role"`
	// ID identifies the code on its server. What describes it for an operator: "function public.f(integer)".
	ID   string `json:"id"`
	What string `json:"what"`
	// Table is the table's name, schema-qualified unless the table is Temporary.
	Table     string `json:"table"`
	Temporary bool   `json:"temporary"`
}

// PlainSQL selects the roles that do not already have Healer's privileges and are not among the trusted roles, $1.
const PlainSQL = `SELECT oid FROM pg_roles WHERE rolname <> ALL (coalesce($1::text[], '{}')) AND NOT pg_has_role(oid, current_user, 'MEMBER')`

// journalTriggersSQL selects Healer's triggers on the journal. That table belongs to the subscriptions' owner, who has
// not chosen them.
const journalTriggersSQL = `SELECT g.oid FROM pg_trigger g JOIN pg_class c ON c.oid = g.tgrelid
	JOIN pg_proc p ON p.oid = g.tgfoid AND p.pronamespace = c.relnamespace JOIN pg_roles r ON r.oid = p.proowner
	WHERE c.relnamespace = to_regnamespace('healer_ddl') AND c.relname = 'journal' AND r.rolsuper AND g.tgqual IS NULL`

// repackTriggersSQL selects the triggers of pg_repack. Their function does not run with the rights of whoever writes.
const repackTriggersSQL = `SELECT g.oid FROM pg_trigger g
	JOIN pg_proc p ON p.oid = g.tgfoid JOIN pg_roles r ON r.oid = p.proowner
	WHERE p.pronamespace IN ` + schema.RepackSchema + ` AND p.prosecdef AND r.rolsuper AND g.tgqual IS NULL`

// CodeSQL selects, as JSON, the Code of the roles that PlainSQL selects. It locks no table.
//
// A role's code is a function or operator that it owns, a rule, or its call of another role's function that can do more than
// compute a value: query_to_xml runs any statement, and a type input function runs the checks of any domain. pg_depend omits
// dependencies on built-in functions, so the stored expression trees are searched instead. Each use is then followed through
// types to the affected tables and their parents.
const CodeSQL = `WITH RECURSIVE plain AS (` + PlainSQL + `
), expression(class, id, rel, typ, tree) AS (
	SELECT tableoid, oid, conrelid, contypid, conbin::text FROM pg_constraint WHERE conbin IS NOT NULL
	UNION ALL SELECT tableoid, oid, adrelid, 0, adbin::text FROM pg_attrdef
	UNION ALL SELECT tableoid, oid, 0, oid, typdefaultbin::text FROM pg_type WHERE typdefaultbin IS NOT NULL
	UNION ALL SELECT 'pg_class'::regclass::oid, indexrelid, indrelid, 0, concat(indexprs, indpred) FROM pg_index WHERE num_nonnulls(indexprs, indpred) > 0
	UNION ALL SELECT 'pg_class'::regclass::oid, partrelid, partrelid, 0, partexprs::text FROM pg_partitioned_table
	UNION ALL SELECT tableoid, oid, stxrelid, 0, stxexprs::text FROM pg_statistic_ext
	UNION ALL SELECT tableoid, oid, tgrelid, 0, concat(':funcid ', tgfoid, ' ', tgqual) FROM pg_trigger WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal
		AND oid NOT IN (` + journalTriggersSQL + `) AND oid NOT IN (` + repackTriggersSQL + `)
), used AS (
	SELECT x.class, x.id, coalesce(c.relowner, t.typowner) AS caller, starts_with(m[1], ':opno') AS operator, split_part(m[1], ' ', 2)::oid AS callee
	FROM expression x LEFT JOIN pg_class c ON c.oid = x.rel LEFT JOIN pg_type t ON t.oid = x.typ, regexp_matches(x.tree, ':(?:funcid|opfuncid|opno) [0-9]+', 'g') m
	UNION ALL SELECT 'pg_type'::regclass::oid, unnest(ARRAY[castsource, casttarget]), NULL, false, castfunc FROM pg_cast WHERE oid >= 16384
	UNION ALL SELECT 'pg_type'::regclass::oid, rngtypid, NULL, false, rngsubdiff FROM pg_range WHERE rngtypid >= 16384
), edge(class, id, to_class, to_id) AS (
	SELECT class, id, CASE rel WHEN 0 THEN 'pg_type' ELSE 'pg_class' END::regclass::oid, greatest(rel, typ) FROM expression
	UNION ALL SELECT refclassid, refobjid, classid, objid FROM pg_depend WHERE refclassid = 'pg_type'::regclass
	UNION ALL SELECT tableoid, oid, 'pg_type'::regclass::oid, reltype FROM pg_class WHERE reltype >= 16384
	UNION ALL SELECT 'pg_class'::regclass::oid, inhrelid, 'pg_class'::regclass::oid, inhparent FROM pg_inherits
), reached(class, id, role, code_class, code) AS ((
	SELECT u.class, u.id, CASE WHEN p.proowner IN (TABLE plain) THEN p.proowner ELSE u.caller END, p.tableoid, p.oid
	FROM used u JOIN pg_proc p ON p.oid = u.callee AND NOT u.operator
	WHERE p.proowner IN (TABLE plain) OR u.caller IN (TABLE plain) AND (p.proname ~ '_to_xml' OR 'cstring'::regtype = ANY (p.proargtypes) OR p.provolatile = 'v'
		AND p.proname !~ '^(nextval|clock_timestamp|timeofday|txid_current|pg_current_xact_id|random(_normal)?|gen_random_(uuid|bytes)|uuid(_generate_)?v[0-9](mc)?)$')
	UNION ALL SELECT u.class, u.id, o.oprowner, o.tableoid, o.oid FROM used u JOIN pg_operator o ON o.oid = u.callee AND u.operator WHERE o.oprowner IN (TABLE plain)
	UNION ALL SELECT c.tableoid, c.oid, c.relowner, w.tableoid, w.oid FROM pg_rewrite w JOIN pg_class c ON c.oid = w.ev_class
	WHERE w.ev_enabled IN ('A', 'R') AND c.relowner IN (TABLE plain))
	UNION SELECT e.to_class, e.to_id, r.role, r.code_class, r.code FROM reached r JOIN edge e USING (class, id)
)
SELECT coalesce(jsonb_agg(jsonb_build_object('role', pg_get_userbyid(r.role), 'id', concat(r.code_class, '/', r.code), 'what', pg_describe_object(r.code_class, r.code, 0),
	'table', CASE c.relpersistence WHEN 't' THEN '' ELSE c.relnamespace::regnamespace || '.' END || quote_ident(c.relname), 'temporary', c.relpersistence = 't')
	ORDER BY c.relname, r.code), '[]')
FROM reached r JOIN pg_class c ON (c.tableoid, c.oid) = (r.class, r.id)
WHERE c.relkind IN ('r', 'p') AND (c.relpersistence <> 't' OR c.relnamespace = pg_my_temp_schema())`

// ReadCode returns the Code that the session can see, including that of its own temporary tables.
func ReadCode(ctx context.Context, conn *pgconn.PgConn, trusted []string) (all []Code, _ error) {
	got, err := db.Query(ctx, conn, CodeSQL, db.TextArray(trusted))
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(got[0][0], &all)
	return all, err
}
