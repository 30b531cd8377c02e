package access

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/postgres"
)

// Rollbacks counts the database's failed and rolled-back transactions. While the count does not grow, no write is being refused.
func (s Server) Rollbacks(ctx context.Context) (n int64, err error) {
	err = s.JSON(ctx, &n, `SELECT to_jsonb(pg_stat_get_db_xact_rollback(oid)) FROM pg_database WHERE datname = current_database()`)
	return n, err
}

// readOnlySQL selects the source of the setting if it makes new sessions read-only. A setting for Healer's role is ignored,
// because it does not apply to clients.
const readOnlySQL = `SELECT coalesce((SELECT source FROM pg_settings WHERE name = $1 AND setting::boolean AND source NOT LIKE '%user'), '')`

// tablespacesSQL selects the tablespaces that contain tables or indexes, and in which the role may create a file.
const tablespacesSQL = `SELECT quote_ident(spcname) FROM pg_tablespace t, pg_database d WHERE d.datname = current_database()
	AND (t.oid = d.dattablespace OR has_tablespace_privilege(t.oid, 'CREATE') AND t.oid IN (SELECT reltablespace FROM pg_class WHERE NOT relisshared))`

// Refusal returns why the server does not accept clients' writes; empty if no reason is found. It changes no table and writes no
// WAL. switched means that a Switch manages the server-wide read-only default, which then does not count as a reason.
func (s Server) Refusal(ctx context.Context, switched bool) (string, error) {
	conn, err := s.asClient(ctx, setting)
	if err != nil {
		return "", err
	}
	defer postgres.Hangup(conn.PgConn())
	var source string
	if err := conn.QueryRow(ctx, readOnlySQL, setting).Scan(&source); err != nil {
		return "", err
	}
	if source != "" && (!switched || source != "configuration file") {
		return "its sessions are read-only (" + setting + " is on, set by: " + source + ")", nil
	}
	rows, _ := conn.Query(ctx, tablespacesSQL) // CollectRows returns the error
	spaces, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, space := range spaces {
		if why, err := full(ctx, conn, space); why != "" || err != nil {
			return why, err
		}
	}
	return "", err
}

// full tests a tablespace with a query that spills about 140 kB into it. It returns a reason if the spill fails.
func full(ctx context.Context, conn *pgx.Conn, tablespace string) (string, error) {
	err := conn.PgConn().Exec(ctx, "SET work_mem = '64kB'; SET temp_tablespaces = "+tablespace+"; SELECT count(*) FROM generate_series(1, 10000)").Close()
	// The failure to create a temporary file has no SQLSTATE of its own.
	if pg, is := errors.AsType[*pgconn.PgError](err); is && (pg.Code == "53100" || strings.HasPrefix(pg.Code, "58") || pg.Routine == "OpenTemporaryFileInTablespace") {
		return "it cannot write to tablespace " + tablespace + ", whose disk is full or failing", nil
	}
	return "", err
}
