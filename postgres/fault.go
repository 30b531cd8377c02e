package postgres

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/postgres/session"
	"healer/topology"
)

// rule is the meaning of an SQLSTATE.
type rule struct {
	class topology.Class
	hint  string
}

// states returns the table of SQLSTATEs. A five-character code takes precedence over its two-character class. Codes that are not
// listed are permanent, so that an unexpected error is not blindly retried.
func states() map[string]rule {
	const (
		permanent = topology.Permanent
		transient = topology.Transient
		conflict  = topology.Conflict
	)
	return map[string]rule{
		// The server cannot be reached, is starting, or is shutting down.
		"08":    {transient, ""},
		"57P01": {transient, "the server is shutting down or ended the session"},
		"57P02": {transient, "the server is restarting after a crash"},
		"57P03": {transient, "the server is starting up or shutting down"},
		"57P05": {transient, "the server closed an idle session"},
		"57014": {transient, "the statement was cancelled or took longer than statement_timeout"},
		"25P03": {transient, "the transaction was idle for too long"},
		"25P04": {transient, "the transaction took too long"},

		// A resource is exhausted.
		"53":    {transient, "the server is short of a resource"},
		"53100": {transient, "free disk space on the server"},
		"53300": {transient, "raise max_connections, or max_wal_senders for replication"},
		"53400": {permanent, "raise max_replication_slots (max_active_replication_origins since PostgreSQL 18)"},

		// The statement conflicted with another session.
		"40":    {transient, ""},
		"40001": {transient, ""},
		"40P01": {transient, ""},
		"55006": {transient, "another session is using the object, such as a walsender on a slot or an apply worker on a replication origin"},
		"55P03": {transient, "another session holds the lock"},
		"23505": {conflict, ""},
		"42710": {conflict, "the object exists already"},

		// An operator has to fix it.
		"28":    {permanent, "check user, password and pg_hba.conf"},
		"28000": {permanent, "check pg_hba.conf, and that the role exists and may log in"},
		"28P01": {permanent, "check the password in the dsn, PGPASSWORD or the password file"},
		"3D000": {permanent, "check dbname in the dsn"},
		"42501": {permanent, "GRANT the missing privilege to Healer's role; `healer doctor` and `healer grants --readable` print the statements"},
		"42704": {permanent, "the object does not exist (any more)"},
		"42883": {permanent, "the function does not exist: PostgreSQL 16 or newer is needed"},
		"42P01": {permanent, "the relation does not exist"},
		"55000": {permanent, "a replication slot may have been invalidated, or wal_level may be below logical"},
		"58P01": {permanent, "a file is missing: WAL that a slot needs has been removed"},
		"0A000": {permanent, "this server does not support the operation"},
		"22023": {permanent, ""},
		"XX000": {permanent, "see the server's log"},
		"XX001": {permanent, "data is corrupted: see the server's log"},
		"XX002": {permanent, "an index is corrupted: see the server's log"},
	}
}

// Wrap turns an error of a server or of the network into a *topology.Fault with the
// SQLSTATE, or "network", as its code. Errors of a context, errors that are Faults
// already, and nil are returned unchanged.
func Wrap(node string, err error) error {
	var fault *topology.Fault
	var pg *pgconn.PgError
	switch {
	case err == nil, errors.As(err, &fault):
		return err
	case errors.As(err, &pg):
		r := ruleOf(pg.Code)
		if fromPooler(pg) {
			r.hint = poolerHint
		}
		if pg.Code == "42501" && slices.Contains([]string{"check_enable_rls", "ExecWithCheckOptions"}, pg.Routine) {
			r.hint = "row security applies to Healer's role on this table: ALTER ROLE ... BYPASSRLS, as `healer doctor` prints it"
		}
		if pg.Code == "55000" && pg.Routine == "error_commit_ts_disabled" {
			r.hint = "set track_commit_timestamp = on, and restart the server"
		}
		return codes.New(pg.Code).On(node).Class(r.class).Remedy(r.hint).Wrap(err)
	case errors.Is(err, context.Canceled):
		return err
	case connectionLost(err):
		return codes.New("network").On(node).Transient().Remedy(networkHint(err)).Wrap(err)
	case errors.Is(err, context.DeadlineExceeded):
		return err
	default:
		return codes.New("client").On(node).Wrap(err)
	}
}

// poolerHint is the remedy for errors that come from a connection pooler.
const poolerHint = "this error comes from a connection pooler, not from the server: use the server's own port in the dsn"

// fromPooler reports whether an error comes from a connection pooler. PostgreSQL's own errors always name the source routine that
// raised them; a pooler's do not.
func fromPooler(err *pgconn.PgError) bool {
	return err.Routine == "" && strings.HasPrefix(err.Code, "08")
}

func ruleOf(code string) rule {
	table := states()
	if r, ok := table[code]; ok {
		return r
	}
	if len(code) == 5 {
		if r, ok := table[code[:2]]; ok {
			return r
		}
	}
	return rule{class: topology.Permanent}
}

// connectionLost reports whether err means that the connection could not be made or has broken. A connect timeout counts too,
// because it is set by the DSN and not by the caller's context.
func connectionLost(err error) bool {
	var netErr net.Error
	var connect *pgconn.ConnectError
	if errors.As(err, &connect) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, pgconn.ErrConnClosed) {
		return true
	}
	return errors.As(err, &netErr) && !errors.Is(err, context.DeadlineExceeded)
}

// networkHint is the remedy for a connection that has failed without an error from the server.
func networkHint(err error) string {
	switch {
	case errors.Is(err, session.ErrOtherRole):
		return "check the hosts and target_session_attrs in the dsn, which must lead to the node's primary server; " +
			"promote a standby only if that server is down and will stay down"
	case strings.Contains(err.Error(), "server refused TLS connection"): // pgconn has no value for this error
		return "set ssl = on on the server, or change sslmode in the dsn"
	default:
		return "check that the server runs and can be reached"
	}
}

// interrupted reports whether err is one of the errors with which a statement fails when its context ends.
func interrupted(err error) bool {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return pg.Code == "57014"
	}
	return connectionLost(err) || pgconn.Timeout(err) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// Is reports whether err has one of these codes: SQLSTATEs or "network".
func Is(err error, codes ...string) bool {
	fault, ok := errors.AsType[*topology.Fault](err)
	return ok && slices.Contains(codes, fault.Code)
}
