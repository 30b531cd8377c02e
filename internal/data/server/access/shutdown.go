package access

import (
	"context"
	"errors"
	"slices"

	"healer/internal/rules/term"
	"healer/postgres"
)

const (
	// restAfterRefusal is how many checks try no login after one was refused for another reason, which the server logs.
	restAfterRefusal = 5
	// lockedOutAfter is how many checks in a row must get no session. A single one may only have found the pool busy.
	lockedOutAfter = 3
)

// ShutdownWatch keeps Healer's sessions from holding up a smart shutdown, in which a server refuses new sessions and waits for
// the open ones without telling them. It is not safe for concurrent use.
//
// Healer stays for as long as the database has clients. They hold the server up anyway, and may still write: without its sessions
// Healer could neither make the server read-only nor end theirs.
type ShutdownWatch struct {
	server Server
	// logins is the database's count of sessions at the last check.
	logins          int64
	rest, lockedOut int
}

// WatchShutdown returns a ShutdownWatch for the server.
func (s Server) WatchShutdown() *ShutdownWatch { return &ShutdownWatch{server: s} }

const loginsSQL = `SELECT jsonb_build_object('logins', pg_stat_get_db_sessions(oid), 'clients', EXISTS (` + clientsSQL + `))
	FROM pg_database WHERE datname = current_database()`

// leaveSQL terminates the sessions of all agents and commands, its own last. A subscription's walsender has the subscription's
// name, which may begin with healer too.
const leaveSQL = `SELECT count(pg_terminate_backend(pid)) FROM (SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND ` + ofHealer + `
	AND (backend_type = 'client backend' OR backend_type = 'walsender' AND (application_name = current_setting('application_name') OR starts_with(application_name, '` + term.ReceiverPrefix + `')))
	ORDER BY pid = pg_backend_pid() OFFSET 0) own`

// Check reports whether the server is shutting down, and Healer is leaving it. If it still has a session there, it terminates
// those of all agents; otherwise the caller has to close its own. Call it every few seconds. It costs one query, and a login only
// if the database has no clients and nobody has logged in since the last call.
func (w *ShutdownWatch) Check(ctx context.Context) (leaving bool) {
	var now struct {
		Logins  int64
		Clients bool
	}
	err := w.server.JSON(ctx, &now, loginsSQL)
	if shuttingDown(err) {
		w.lockedOut++
		return w.lockedOut >= lockedOutAfter
	}
	before := w.logins
	w.logins, w.lockedOut, w.rest = now.Logins, 0, max(w.rest-1, 0)
	if err != nil || now.Clients || now.Logins != before || w.rest > 0 {
		return false
	}
	err = knock(ctx, w.server.Server)
	if shuttingDown(err) {
		return postgres.Is(w.server.Exec(ctx, leaveSQL), "57P01", "network")
	}
	if err != nil {
		w.rest = restAfterRefusal
	}
	return false
}

// shuttingDown reports whether a login was refused because the server is stopping or starting. With several hosts in the DSN, that
// may be a standby's answer, so it counts only if no host has refused the login for a reason of its own.
func shuttingDown(err error) bool {
	codes := refusals(err)
	return len(codes) > 0 && !slices.ContainsFunc(codes, func(code string) bool { return code != cannotConnectNow })
}

// refusals returns the SQLSTATE of each attempt that a server has refused.
func refusals(err error) (codes []string) {
	for e := err; e != nil; e = errors.Unwrap(e) {
		if joined, ok := e.(interface{ Unwrap() []error }); ok {
			for _, one := range joined.Unwrap() {
				codes = append(codes, refusals(one)...)
			}
			return codes
		}
	}
	if pg := refusal(err); pg != nil {
		return []string{pg.Code}
	}
	return nil
}
