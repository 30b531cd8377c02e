package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// rowTestsSQL selects what a row is tested against when it is loaded, for the tables with the schemas $1 and the names $2, and their
// partitions. Constraints that are NOT VALID are left out, because a dump adds them after the rows.
//
// A domain may lie at any depth in a column's type, so parts has a query for the values of each element, field and bound. A stored
// generated column violates nothing, but its expression may raise an error.
const rowTestsSQL = `WITH RECURSIVE copied AS (
	SELECT c.oid FROM unnest($1::text[], $2::text[]) t(nsp, rel) JOIN pg_namespace n ON nspname = nsp JOIN pg_class c ON (relnamespace, relname) = (n.oid, rel)
), tables AS (
	SELECT oid FROM pg_class WHERE oid IN (TABLE copied UNION SELECT relid FROM copied, pg_partition_tree(oid)) AND relkind = 'r' AND has_table_privilege(oid, 'SELECT')
), parts(rel, type, query) AS (
	SELECT attrelid, atttypid, format('SELECT %I', attname) COLLATE "C" FROM pg_attribute WHERE attrelid IN (TABLE tables) AND attnum > 0 AND NOT attisdropped
	UNION ALL SELECT rel, part.type, format('SELECT %s FROM (%s) v(value) %s', part.value, query, part.filter)
	FROM parts JOIN pg_type t ON t.oid = parts.type, LATERAL (
		SELECT typbasetype, 'value', '' WHERE typtype = 'd'
		UNION ALL SELECT typelem, 'unnest(value)', '' WHERE typcategory = 'A' AND typelem <> 0
		UNION ALL SELECT rngtypid, 'unnest(value)', '' FROM pg_range WHERE rngmultitypid = t.oid
		UNION ALL SELECT rngsubtype, bound, format('WHERE %s IS DISTINCT FROM NULL', bound)
		FROM pg_range, unnest('{lower(value),upper(value)}'::text[]) bound WHERE rngtypid = t.oid
		UNION ALL SELECT atttypid, format('(value).%I', attname), 'WHERE value IS DISTINCT FROM NULL'
		FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped
	) part(type, value, filter)
), tests(rel, name, fails) AS (
	SELECT conrelid, conname, format('NOT (%s)', pg_get_expr(conbin, conrelid)) FROM pg_constraint WHERE conrelid IN (TABLE tables) AND contype = 'c' AND convalidated
	UNION ALL SELECT rel, conname, format('EXISTS (SELECT FROM (%s) v(value) WHERE NOT (%s))', query, pg_get_expr(conbin, 0))
	FROM parts JOIN pg_constraint ON contypid = type WHERE contype = 'c' AND convalidated
	UNION ALL SELECT adrelid, attname, format('num_nulls(%s) < 0', pg_get_expr(adbin, adrelid))
	FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid IN (TABLE tables) AND attgenerated = 's'
)
SELECT rel::regclass::text, format('WHEN %s THEN %L', fails, name) FROM tests ORDER BY 1, name`

// rowsLoadable fails if the node is about to lose its rows, and a row of the source no longer passes its own CHECK constraint, which may
// depend on the time or on a function that has changed. No copy could load that row, so the node would be left empty.
//
// A restore does not ask: it saves what it replaces, and its source is still in recovery, where nobody could correct the row.
func (r *filling) rowsLoadable(ctx context.Context) error {
	if r.Plan.Resumed || !r.Fill.Wipe && !r.Fill.Replace {
		return nil
	}
	schemas, names := r.tableNames()
	return loadable(ctx, r.Servers[r.source], schemas, names)
}

func loadable(ctx context.Context, source *postgres.Server, schemas, names []string) error {
	conn, err := source.Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	if err := db.Configure(ctx, conn, append(db.TextSettings(), db.Set("default_transaction_read_only", "on"))); err != nil {
		return postgres.Wrap(source.Name(), err)
	}
	rows, err := db.Query(ctx, conn, rowTestsSQL, db.TextArray(schemas), db.TextArray(names))
	if err != nil {
		return postgres.Wrap(source.Name(), err)
	}
	tests := map[string][]string{}
	for _, row := range rows {
		tests[string(row[0])] = append(tests[string(row[0])], string(row[1]))
	}
	for _, table := range slices.Sorted(maps.Keys(tests)) {
		if err := testRows(ctx, conn, source.Name(), table, tests[table]); err != nil {
			return err
		}
	}
	return nil
}

// testRows scans a table once for all tests. If one of them cannot be run, it scans for each of the others.
func testRows(ctx context.Context, conn *pgconn.PgConn, node, table string, tests []string) error {
	violated, err := db.Query(ctx, conn, "SELECT name FROM (SELECT CASE "+strings.Join(tests, " ")+" END FROM ONLY "+table+") r(name) WHERE name IS NOT NULL LIMIT 1")
	err = postgres.Wrap(node, err)
	switch {
	case len(violated) > 0:
		return unloadable(node, fmt.Errorf("a row of table %s on %s violates its own check constraint %q", table, node, violated[0][0]))
	case untestable(err) && len(tests) == 1:
		return nil
	case untestable(err):
		for one := range slices.Chunk(tests, 1) {
			if err := testRows(ctx, conn, node, table, one); err != nil {
				return err
			}
		}
		return nil
	case err == nil, ctx.Err() != nil, topology.ClassOf(err) != topology.Permanent:
		return err
	}
	return unloadable(node, fmt.Errorf("a check constraint or generated column of table %s fails on %s with the error %q", table, node, serverMessage(err)))
}

// untestable reports whether only the copy can tell: a constraint's function writes, or the query itself is refused, for example because
// it names a schema that Healer's role may not use.
func untestable(err error) bool {
	const readOnlyTransaction = "25006"
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && (pg.Code == readOnlyTransaction || pg.Position > 0)
}

func unloadable(node string, why error) error {
	return codes.New("rows_unloadable").On(node).
		Remedyf("on %s, correct the rows, or drop the constraint and add it again as NOT VALID", node).
		Errorf("%w, so the table cannot be copied", why)
}
