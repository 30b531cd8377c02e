package access

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/postgres"
)

// Rollbacks counts the database's transactions that have failed or were rolled back. While that stands still, no write is refused.
func (s Server) Rollbacks(ctx context.Context) (n int64, err error) {
	err = s.JSON(ctx, &n, `SELECT to_jsonb(pg_stat_get_db_xact_rollback(oid)) FROM pg_database WHERE datname = current_database()`)
	return n, err
}

// readOnlySQL selects where it is set that new sessions are read-only. What is set for Healer's role says nothing of clients.
const readOnlySQL = `SELECT coalesce((SELECT source FROM pg_settings WHERE name = $1 AND setting::boolean AND source NOT LIKE '%user'), '')`

// tablespacesSQL selects the tablespaces that have tables or indexes, and in which the role may make a file.
const tablespacesSQL = `SELECT quote_ident(spcname) FROM pg_tablespace t, pg_database d WHERE d.datname = current_database()
	AND (t.oid = d.dattablespace OR has_tablespace_privilege(t.oid, 'CREATE') AND t.oid IN (SELECT reltablespace FROM pg_class WHERE NOT relisshared))`

// Refusal returns why the server takes no writes of clients; empty if nothing shows that. It changes no table and writes no
// WAL. switched says that a Switch sets the server's own read-only default, which then is no reason.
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
	rows, _ := conn.Query(ctx, tablespacesSQL) // the rows have the error
	spaces, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, space := range spaces {
		if why, err := full(ctx, conn, space); why != "" || err != nil {
			return why, err
		}
	}
	return "", err
}

// full lets a query spill some 140 kB into a tablespace, and returns why that fails.
func full(ctx context.Context, conn *pgx.Conn, tablespace string) (string, error) {
	err := conn.PgConn().Exec(ctx, "SET work_mem = '64kB'; SET temp_tablespaces = "+tablespace+"; SELECT count(*) FROM generate_series(1, 10000)").Close()
	// A temporary file that cannot be made has no SQLSTATE of its own.
	if pg, is := errors.AsType[*pgconn.PgError](err); is && (pg.Code == "53100" || strings.HasPrefix(pg.Code, "58") || pg.Routine == "OpenTemporaryFileInTablespace") {
		return "it cannot write to tablespace " + tablespace + ", whose disk is full or failing", nil
	}
	return "", err
}
