package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"healer/postgres/conninfo"
	"healer/postgres/session"
)

const (
	// maxConns is the size of one server's connection pool. It allows for observing the node, maintaining its slots, waiting for
	// replication and recovering gaps at the same time. Work that may wait indefinitely uses a separate connection, so that it
	// cannot exhaust the pool.
	maxConns = 6
	// cancelGrace is how long a statement gets to finish after its context has ended. Its connection is then closed.
	cancelGrace = time.Second
)

// limits returns the settings for sessions that run short statements: timeouts, and generic plans. The statements look up a few
// names in the catalogs, so a generic plan is as good as a custom one and saves planning each time.
func limits() map[string]string {
	return map[string]string{
		"statement_timeout": "30s", "idle_in_transaction_session_timeout": "60s", "plan_cache_mode": "force_generic_plan",
	}
}

// alone returns the options for a session outside the pool.
func alone(set map[string]string) session.Options {
	return session.Options{Dial: newDialer().DialContext, Set: set, Watch: cancelStatement}
}

// options returns the session options for this kind of connection.
func (k kind) options() session.Options {
	o := alone(nil)
	switch k {
	case forSession:
		o.Watch, o.Path = closeOnCancel, true
	case forReplication: // a walsender writes nothing, so it needs no search_path
		o.Watch, o.Set = closeOnCancel, map[string]string{"replication": "database"}
	case forSlow, kinds:
	}
	return o
}

// poolOf creates the connection pool for a source. The pool connects only when a session is needed.
func poolOf(from *session.Source, dial session.Dial) (*pgxpool.Pool, error) {
	ctx, options := context.Background(), session.Options{Dial: dial, Set: limits(), Path: true, Watch: cancelStatement}
	first := from.Driver(ctx, options)
	cfg, err := pgxpool.ParseConfig(first.ConnString())
	if err != nil {
		return nil, err
	}
	cfg.ConnConfig = first
	cfg.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
		*c = *from.Driver(ctx, options)
		return nil
	}
	cfg.MaxConns, cfg.MinConns, cfg.MinIdleConns = maxConns, 0, 0
	cfg.MaxConnIdleTime = 5 * time.Minute
	cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false } // Server.use checks the connection
	return pgxpool.NewWithConfig(ctx, cfg)
}

// ErrUnwanted is a cause with which to cancel a context when the result of a read is no longer needed. The connection is then
// closed at once.
var ErrUnwanted = errors.New("a query was canceled, because Healer no longer needs its result; this is harmless")

// cancelStatement returns a handler that cancels the running statement when its context ends, and waits briefly for the result.
// Otherwise the statement could continue on the server, waiting for a lock or creating a slot. If the context's cause is
// ErrUnwanted, the handler closes the connection without waiting.
func cancelStatement(conn *pgconn.PgConn) ctxwatch.Handler {
	return &ending{
		waits:  &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: cancelGrace},
		closes: closeOnCancel(conn),
	}
}

// ending chooses how to stop a statement, depending on why its context ended. One chosen field is enough, because a connection
// runs one statement at a time.
type ending struct {
	waits, closes, chosen ctxwatch.Handler
}

// HandleCancel implements ctxwatch.Handler.
func (e *ending) HandleCancel(ctx context.Context) {
	e.chosen = e.waits
	if errors.Is(context.Cause(ctx), ErrUnwanted) {
		e.chosen = e.closes
	}
	e.chosen.HandleCancel(ctx)
}

// HandleUnwatchAfterCancel implements ctxwatch.Handler.
func (e *ending) HandleUnwatchAfterCancel() { e.chosen.HandleUnwatchAfterCancel() }

// closeOnCancel closes the connection when the context ends: a stream has no result to
// wait for.
func closeOnCancel(conn *pgconn.PgConn) ctxwatch.Handler {
	return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn()}
}

// Endpoint is where a connection string leads: the first host, its port and the database.
type Endpoint struct {
	Host     string
	Port     uint16
	Database string
}

// String is host:port/database.
func (e Endpoint) String() string {
	return net.JoinHostPort(e.Host, fmt.Sprint(e.Port)) + "/" + e.Database
}

// ParseEndpoint parses a connection string that a server has accepted, such as
// pg_subscription.subconninfo. Its errors never quote the string.
func ParseEndpoint(dsn string) (Endpoint, error) {
	p, err := conninfo.ParseStored(dsn)
	if err != nil {
		return Endpoint{}, err
	}
	return endpointOf(p)
}

// CheckDSN parses a DSN from the configuration file, and rejects whatever libpq would reject. It does not read certificates. Its
// errors name the keyword, never a value.
func CheckDSN(dsn string) (Endpoint, error) {
	p, err := conninfo.Parse(dsn)
	if err != nil {
		return Endpoint{}, err
	}
	p, err = session.Resolve(p)
	if err != nil {
		return Endpoint{}, err
	}
	switch {
	case p.Get("host") == "" && p.Get("hostaddr") == "":
		return Endpoint{}, errors.New("no host is given: add host=NAME")
	case p.Get("dbname") == "":
		return Endpoint{}, errors.New("no database is given: add dbname=NAME")
	case p.Get("gssencmode") == "require":
		return Endpoint{}, errors.New("gssencmode=require asks for encryption by GSSAPI, which Healer does not support: use sslmode")
	}
	return endpointOf(p)
}

func endpointOf(p conninfo.Params) (Endpoint, error) {
	p, err := session.Resolve(p)
	if err != nil {
		return Endpoint{}, err
	}
	hosts, err := p.Hosts()
	if err != nil {
		return Endpoint{}, err
	}
	return Endpoint{Host: cmp.Or(hosts[0].Name, "localhost"), Port: hosts[0].Port, Database: p.Database()}, nil
}
