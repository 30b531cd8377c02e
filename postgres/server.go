package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"healer/internal/sql/idle"
	"healer/postgres/conninfo"
	"healer/postgres/session"
)

// Server is the handle on one node's PostgreSQL. It is safe for concurrent use.
type Server struct {
	name     string
	endpoint Endpoint
	source   *session.Source
	pool     *pgxpool.Pool
	sockets  *sockets
	holder   *holder
	distance *distance
	spares   *spares
	movers   *idle.Sessions
	// freed signals to a caller waiting in acquire that a connection has been returned to the pool.
	freed chan struct{}
	// unprepared is set once prepared statements have been found not to persist, as behind a connection pooler.
	unprepared atomic.Bool
}

// Open returns a Server for the node called name. It only parses the DSN: connections are
// made when they are needed. The error says what is wrong with the DSN without quoting
// it. Call Close in the end.
func Open(name, dsn string) (*Server, error) {
	at, err := CheckDSN(dsn)
	if err != nil {
		return nil, unusableDSN(name, err)
	}
	source, err := sourceOf(dsn)
	if err != nil {
		return nil, unusableDSN(name, err)
	}
	sockets := newSockets()
	pool, err := poolOf(source, sockets.dial)
	if err != nil {
		return nil, unusableDSN(name, err)
	}
	return &Server{
		name: name, source: source, pool: pool, sockets: sockets, endpoint: at,
		holder: new(holder), distance: new(distance), spares: new(spares), freed: make(chan struct{}),
		movers: newMovers(),
	}, nil
}

// unusableDSN names the node in an error, unless the server has no name yet.
func unusableDSN(node string, err error) error {
	if node == "" {
		return err
	}
	return fmt.Errorf("cannot use the dsn of node %s: %w", node, err)
}

// sourceOf parses a connection string that has been checked.
func sourceOf(dsn string) (*session.Source, error) {
	p, err := conninfo.ParseStored(dsn)
	if err != nil {
		return nil, err
	}
	return session.New(p)
}

// Name is the node's name.
func (s *Server) Name() string { return s.name }

// Database is the replicated database on this node.
func (s *Server) Database() string { return s.endpoint.Database }

// Endpoint returns the host, port and database that the DSN names.
func (s *Server) Endpoint() Endpoint { return s.endpoint }

// Login returns the role and password with which sessions log in, whether they come from the DSN itself or from elsewhere, such
// as a password file.
func (s *Server) Login(ctx context.Context) (role, password string) {
	c := s.source.Config(ctx, alone(nil))
	return c.User, c.Password
}

// Close closes the pool and waits until its connections have ended; statements that are
// being cancelled get a moment to do so. Sessions that were opened for callers stay open.
func (s *Server) Close() {
	ending := time.AfterFunc(cancelGrace, s.sockets.close)
	defer ending.Stop()
	s.holder.close()
	s.movers.Close()
	s.pool.Close()
	s.sockets.close()
}

// Session opens a separate connection without a statement timeout, for work that holds a
// lock, an origin or a stream of statements. The caller closes it.
func (s *Server) Session(ctx context.Context) (*pgconn.PgConn, error) {
	return s.bare(ctx, forSession)
}

// Replication opens a connection that accepts replication commands as well as SQL
// (replication=database). The caller closes it.
func (s *Server) Replication(ctx context.Context) (*pgconn.PgConn, error) {
	return s.bare(ctx, forReplication)
}

// Ask runs a query that returns a single JSON value on the server named by an arbitrary connection string, such as a
// subscription's. Errors are Faults without a node, and never quote the string.
//
// Deprecated: from this host, the string may lead to a different server than it does from the host that uses it. Take a
// subscription's provider from the observation of the mesh instead.
func Ask(ctx context.Context, dsn string, into any, sql string) error {
	source, err := sourceOf(dsn)
	if err != nil {
		return err
	}
	conn, err := source.Open(ctx, alone(limits()))
	if err != nil {
		return Wrap("", err)
	}
	defer Hangup(conn.PgConn())
	var raw []byte
	if err := conn.QueryRow(ctx, sql).Scan(&raw); err != nil {
		return Wrap("", err)
	}
	return json.Unmarshal(raw, into)
}

// Hangup closes a connection from Session or Replication, without waiting long for a
// server that does not answer.
func Hangup(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), cancelGrace)
	defer cancel()
	_ = conn.Close(ctx) // the socket is closed whatever the error
}

// wrap is Wrap, but it also recognises an error that was caused by the end of ctx.
func (s *Server) wrap(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(ctx); cause != nil && interrupted(err) {
		return fmt.Errorf("%s: %w", s.name, errors.Join(cause, err))
	}
	return Wrap(s.name, err)
}

// Tx is a transaction. Its methods return the driver's errors, which Server.Tx then converts with Wrap.
type Tx = pgx.Tx
