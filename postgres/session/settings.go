package session

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Settings are the settings with which every session is opened. Settings in the first
// message of a session override ALTER ROLE, ALTER DATABASE and postgresql.conf (GucSource
// in guc.h). These are all settings open to a normal role that can end a session, stop
// its statements, or change the meaning of a statement or of its result. Others only cost
// time.
func Settings() map[string]string {
	return map[string]string{
		"application_name": "healer",

		// Timeouts. Callers set their own.
		"statement_timeout":                   "0",
		"lock_timeout":                        "0",
		"idle_session_timeout":                "0",
		"idle_in_transaction_session_timeout": "0",
		"exit_on_error":                       "off",

		// The server's own keepalives end a session, and with it the locks and origins it
		// holds, after its agent's host has vanished.
		"client_connection_check_interval": "2s",
		"tcp_keepalives_idle":              "5",
		"tcp_keepalives_interval":          "2",
		"tcp_keepalives_count":             "3",
		"tcp_user_timeout":                 "15s",

		// Transactions. A commit must not wait for a synchronous standby, which may be
		// the lost node.
		"default_transaction_read_only":  "off",
		"default_transaction_isolation":  "read committed",
		"default_transaction_deferrable": "off",
		"synchronous_commit":             "local",
		"row_security":                   "on",

		// What Healer changes on one node is not for the others.
		"healer.record_ddl":            "off",
		"spock.enable_ddl_replication": "off",

		// The meaning of statements.
		"search_path":                 "pg_catalog",
		"standard_conforming_strings": "on",
		"array_nulls":                 "on",
		"transform_null_equals":       "off",

		// The planner expects statements over many catalogs to be costly, but they take
		// milliseconds.
		"jit": "off",

		// The text of values and definitions.
		"client_encoding":       "UTF8",
		"datestyle":             "ISO",
		"intervalstyle":         "postgres",
		"timezone":              "UTC",
		"bytea_output":          "hex",
		"extra_float_digits":    "3",
		"xmloption":             "content",
		"quote_all_identifiers": "off",
	}
}

// transactionTimeout exists since PostgreSQL 17. An older server refuses a session that
// sets it.
const transactionTimeout = "transaction_timeout"

// poolerSettings are the settings that a connection pooler can be configured to ignore.
// It refuses a session with others.
func poolerSettings() []string {
	return []string{
		"application_name", "statement_timeout", "idle_in_transaction_session_timeout", "idle_session_timeout",
		"client_connection_check_interval", "tcp_keepalives_idle", "tcp_keepalives_interval", "tcp_keepalives_count",
		"tcp_user_timeout", "search_path", "datestyle", "timezone", "extra_float_digits", "replication",
	}
}

// complete sets what could not be set when the session began; but not in a pooler's
// session, which others will use after it.
func (s *Source) complete(ctx context.Context, conn *pgconn.PgConn, begun map[string]string) error {
	late := map[string]string{}
	if _, ok := begun["search_path"]; !ok {
		late["search_path"] = "pg_catalog"
	}
	if _, ok := begun[transactionTimeout]; !ok && Major(conn) >= 17 {
		late[transactionTimeout] = "0"
	}
	if len(late) == 0 {
		return nil
	}
	var calls []string
	for name, value := range late {
		calls = append(calls, "pg_catalog.set_config('"+name+"', '"+value+"', false)")
	}
	sql := fmt.Sprintf("SELECT %s WHERE pg_catalog.pg_backend_pid() = %d", strings.Join(calls, ", "), conn.PID())
	err := conn.Exec(ctx, sql).Close()
	s.limited.Store(err == nil && Major(conn) >= 17)
	return err
}

// Adapt reports whether a session was refused because of one of its settings. The next
// one is opened without it: the server is older than before, or a pooler answers.
func (s *Source) Adapt(err error) bool {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return false
	}
	switch {
	case pg.Code == "42704" && strings.Contains(pg.Message, transactionTimeout):
		s.limited.Store(false)
		return true
	case pg.Code == "08P01" && strings.Contains(pg.Message, "startup parameter"):
		s.pooled.Store(true)
		return true
	}
	return false
}

// Major returns the major version of the server, 0 if it is not known.
func Major(conn *pgconn.PgConn) int {
	v := conn.ParameterStatus("server_version")
	end := strings.IndexFunc(v, func(r rune) bool { return r < '0' || r > '9' })
	if end < 0 {
		end = len(v)
	}
	major, _ := strconv.Atoi(v[:end])
	return major
}
