package member

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/postgres"
	"healer/topology"
)

// constraintScansSQL selects each table that has CHECK constraints, with a query that names one which a row violates. Those of its
// columns' domains are included. Constraints that are NOT VALID are not, because a dump adds them after the rows.
const constraintScansSQL = `WITH RECURSIVE typed(rel, col, type) AS (
	SELECT attrelid, attname, atttypid FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE typtype = 'd' AND NOT attisdropped
	UNION ALL SELECT rel, col, typbasetype FROM typed JOIN pg_type t ON t.oid = type WHERE typtype = 'd'
), checks(rel, name, holds) AS (
	SELECT conrelid, conname, pg_get_expr(conbin, conrelid) FROM pg_constraint WHERE contype = 'c' AND convalidated AND conrelid <> 0
	UNION ALL SELECT rel, conname, format('SELECT %s FROM (SELECT %I) v(value)', pg_get_expr(conbin, 0), col)
	FROM typed JOIN pg_constraint ON contypid = type WHERE contype = 'c' AND convalidated
)
SELECT c.oid::regclass::text, format('SELECT name FROM (SELECT CASE %s END FROM ONLY %s) r(name) WHERE name IS NOT NULL LIMIT 1',
	string_agg(format('WHEN NOT (%s) THEN %L', holds, name), ' '), c.oid::regclass)
FROM checks JOIN pg_class c ON c.oid = rel WHERE ` + isUserTable + ` AND c.relkind = 'r' AND has_table_privilege(c.oid, 'SELECT')
GROUP BY c.oid ORDER BY 1`

// rowsLoadable fails if a row of the source no longer passes its own CHECK constraint, which may depend on the time or on a function
// that has changed. No copy could load that row, so the node would be left empty.
func (r *replacing) rowsLoadable(ctx context.Context) error {
	conn, err := r.Servers[r.source].Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	if err := db.Configure(ctx, conn, append(db.TextSettings(), db.Set("default_transaction_read_only", "on"))); err != nil {
		return postgres.Wrap(r.source, err)
	}
	scans, err := db.Query(ctx, conn, constraintScansSQL)
	if err != nil {
		return postgres.Wrap(r.source, err)
	}
	for _, scan := range scans {
		if err := r.scanConstraints(ctx, conn, string(scan[0]), string(scan[1])); err != nil {
			return err
		}
	}
	return nil
}

func (r *replacing) scanConstraints(ctx context.Context, conn *pgconn.PgConn, table, sql string) error {
	violated, err := db.Query(ctx, conn, sql)
	err = postgres.Wrap(r.source, err)
	switch {
	case len(violated) > 0:
		return r.unloadable(fmt.Errorf("a row of table %s on %s violates its own check constraint %q", table, r.source, violated[0][0]))
	case postgres.Is(err, "25006"): // read_only_sql_transaction: the constraint's function writes, so only the copy can tell
		return nil
	case err == nil, ctx.Err() != nil, topology.ClassOf(err) != topology.Permanent:
		return err
	}
	return r.unloadable(fmt.Errorf("a check constraint of table %s fails on %s with the error %q", table, r.source, serverMessage(err)))
}

func (r *replacing) unloadable(why error) error {
	return &topology.Fault{
		Code: "rows_unloadable", Node: r.source, Err: fmt.Errorf("%w, so the table cannot be copied", why),
		Hint: "on " + r.source + ", correct the rows, or drop the constraint and add it again as NOT VALID",
	}
}
