package access

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/rules/term"
	"healer/postgres"
)

// glance is what a session of the pool can tell about the switch. It cannot tell the setting itself, which it overrides.
type glance struct {
	// Loaded is when the session PID last applied the configuration files.
	PID             int
	Started, Loaded time.Time
	// Marked and Closed say whether term.ReadOnlyMark and term.ClosedMark exist.
	Marked, Closed bool
	// Opening is set while an agent is making the server writable.
	Opening bool
	// Override is the database's own value of the setting, which outranks the server's; nil if it has none.
	Override *bool
	// Installed is set if the functions of the login trigger are there, and Healer may call them.
	Installed bool
	Trigger   struct {
		Wanted, Enabled bool
		Door            string
	}
}

// The results of healer_ddl.door() that a Switch brings about.
const (
	doorOpen   = "open"
	doorClosed = "closed"
)

// guarded reports whether the login trigger is in effect.
func (g glance) guarded() bool { return g.Trigger.Wanted && g.Trigger.Enabled }

// fitted reports whether the server has what a Switch needs before it changes the setting.
func (g glance) fitted() bool { return g.Marked && g.Trigger.Wanted == g.Trigger.Enabled }

// overrideSQL is an expression for the value that ALTER DATABASE or ALTER ROLE ALL gives the setting, or null.
const overrideSQL = `(SELECT split_part(line, '=', 2)::boolean FROM pg_db_role_setting, unnest(setconfig) line
	WHERE setrole = 0 AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) AND starts_with(line, '` + setting + `=')
	ORDER BY setdatabase DESC LIMIT 1)`

// callableSQL selects the functions of healer_ddl that Healer may call. A schema that is not a superuser's may be a trap.
const callableSQL = `SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles r ON r.oid = nspowner
	WHERE nspname = 'healer_ddl' AND rolsuper AND has_function_privilege(p.oid, 'EXECUTE')`

// installedSQL is an expression for glance.Installed.
const installedSQL = `EXISTS (` + callableSQL + ` AND proname = 'login_state')`

const glanceSQL = `SELECT jsonb_build_object('pid', pg_backend_pid(), 'started', pg_postmaster_start_time(), 'loaded', pg_conf_load_time(),
	'marked', EXISTS (SELECT FROM pg_replication_origin WHERE roname = $1), 'closed', EXISTS (SELECT FROM pg_replication_origin WHERE roname = $2),
	'opening', $3 AND EXISTS (SELECT ` + openersSQL + `), 'override', ` + overrideSQL + `, 'installed', ` + installedSQL + `)`

// glance takes one round trip, unless the login trigger's functions have come or gone. A trigger whose functions fail lets every
// session in, so it counts as absent.
func (w *Switch) glance(ctx context.Context, openers bool) (g glance, err error) {
	db := w.server.Database()
	basics := postgres.Query{SQL: glanceSQL, Args: []any{term.ReadOnlyMark(db), term.ClosedMark(db), openers}, Into: &g}
	trigger := postgres.Query{SQL: "SELECT healer_ddl.login_state() WHERE " + installedSQL, Into: &g.Trigger}
	if w.installed {
		err = w.server.Batch(ctx, basics, trigger)
		if err == nil {
			return g, nil
		}
	}
	err = w.server.Batch(ctx, basics)
	w.installed = g.Installed
	if err != nil || !g.Installed {
		return g, err
	}
	err = w.server.Batch(ctx, trigger)
	if postgres.Is(err, "42883", "42P01", "42501", "3F000", "55P03") { // an object is missing, forbidden or being dropped
		w.installed, err = false, nil
	}
	return g, err
}

// view is what a new session inherits from the postmaster. It is zero if the server refuses Healer a new session.
type view struct {
	// loaded is when the postmaster last applied the configuration files.
	loaded time.Time
	// value is the server-wide setting, "on" or "off", whatever the login trigger makes of it. It is empty if it is hidden.
	value string
	// fixed is set if the value is known to come from the server's command line.
	fixed bool
}

// viewSQL selects a view. The source "session" is the login trigger's.
const viewSQL = `SELECT pg_conf_load_time(), CASE WHEN source IN ('default', 'configuration file', 'command line', 'session') THEN reset_val ELSE '' END,
	source = 'command line' FROM pg_settings WHERE name = '` + setting + `'`

// look opens a session to see the server-wide setting. Healer's role often has a value of its own, for its apply workers. That
// does not apply in another database if it was set for this one, and never to a physical replication connection; pg_hba.conf may
// refuse both.
func (s Server) look(ctx context.Context) (view, error) {
	v, err := s.lookIn(ctx, s.Database())
	if refusal(err) != nil {
		return view{}, nil //nolint:nilerr // a server that is full or stopping must still be closed
	}
	if err != nil || v.value != "" {
		return v, err
	}
	if other, err := s.lookIn(ctx, "postgres"); err == nil && other.value != "" {
		return other, nil
	}
	v.value = s.lookAsStandby(ctx)
	return v, ctx.Err()
}

func (s Server) lookIn(ctx context.Context, database string) (v view, err error) {
	conn, err := s.asClient(ctx, database, setting)
	if err != nil {
		return v, err
	}
	defer postgres.Hangup(conn.PgConn())
	err = conn.QueryRow(ctx, viewSQL).Scan(&v.loaded, &v.value, &v.fixed)
	return v, postgres.Wrap(s.Name(), err)
}

func (s Server) lookAsStandby(ctx context.Context) (value string) {
	source, err := s.source(s.Database())
	if err != nil {
		return ""
	}
	cfg := source.Config(ctx, leaving(setting))
	cfg.RuntimeParams["replication"], cfg.AfterConnect = "true", nil // it runs no SQL
	delete(cfg.RuntimeParams, "options")
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return ""
	}
	defer postgres.Hangup(conn)
	return conn.ParameterStatus(setting)
}
