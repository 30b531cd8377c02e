package postgres

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"healer/internal/concurrent/beat"
	"healer/internal/sql/idle"
	"healer/internal/sql/schema"
)

// JSON runs a query that returns a single JSON value, and decodes the value. A SELECT built with jsonb_build_object can read any
// number of catalogs in one round trip and one snapshot. If the query returns no row, the error is pgx.ErrNoRows.
func (s *Server) JSON(ctx context.Context, into any, sql string, args ...any) error {
	return s.Batch(ctx, Query{SQL: sql, Args: args, Into: into})
}

// Exec runs one statement.
func (s *Server) Exec(ctx context.Context, sql string, args ...any) error {
	return s.use(ctx, func(c *pgx.Conn) error {
		_, err := c.Exec(ctx, sql, args...)
		return err
	})
}

// Tx runs fn in one READ COMMITTED transaction and commits it if fn returns
// nil. Every SET in settings, such as "lock_timeout = '2s'", holds for this
// transaction alone.
func (s *Server) Tx(ctx context.Context, settings []string, fn func(Tx) error) error {
	begin := pgx.TxOptions{BeginQuery: strings.Join(append([]string{"BEGIN"}, settings...), "; SET LOCAL ")}
	return s.use(ctx, func(c *pgx.Conn) error { return pgx.BeginTxFunc(ctx, c, begin, fn) })
}

// use runs fn on a live connection from the pool. An idle connection may have died when its server stopped, and that must not
// make a server that is up again look dead. So use pings the connection first, unless its socket is open and has nothing to read.
//
// A connection that breaks is removed from the pool at once. The driver cancels its statement in the background, which takes many
// seconds if the server hangs. The pool would otherwise fill up with such connections, and be unusable when the server is back.
func (s *Server) use(ctx context.Context, fn func(*pgx.Conn) error) error {
	for try := 0; ; try++ {
		conn, err := s.acquire(ctx)
		if try == 0 && s.source.Adapt(err) {
			continue
		}
		if err != nil {
			return s.wrap(ctx, err)
		}
		var alive error
		if !idle.Quiet(conn.Conn().PgConn().Conn()) {
			alive = conn.Ping(ctx)
		}
		if alive == nil {
			err = fn(conn.Conn())
		}
		if conn.Conn().IsClosed() {
			conn.Hijack()
		} else {
			s.release(conn)
		}
		if alive == nil {
			return s.wrap(ctx, err)
		}
		if try == maxConns || ctx.Err() != nil {
			return s.wrap(ctx, alive)
		}
	}
}

// acquire takes a connection from the pool. If none is idle and the server is Far, it takes whichever is available first: a new
// connection, or one that another caller releases. The pool keeps the new connection in either case.
func (s *Server) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	for s.Far() {
		waiting, again := context.WithCancel(ctx)
		go func() {
			select {
			case <-s.freed:
				again()
			case <-waiting.Done():
			}
		}()
		conn, err := s.pool.Acquire(waiting)
		freed := waiting.Err() != nil && ctx.Err() == nil
		again()
		if err == nil || !freed {
			return conn, err
		}
	}
	return s.pool.Acquire(ctx)
}

func (s *Server) release(conn *pgxpool.Conn) {
	conn.Release()
	beat.Signal(s.freed)
}

// Slow runs one statement that may take longer than the pool's statement_timeout, and scans its only row into dest, if given. It
// uses a separate connection, and has no timeout other than that of ctx. When ctx ends, the statement is cancelled on the server,
// and Slow returns once it has stopped there.
func (s *Server) Slow(ctx context.Context, sql string, args []any, dest ...any) error {
	conn, err := s.open(ctx, forSlow)
	if err != nil {
		return err
	}
	defer Hangup(conn.PgConn())
	if len(dest) == 0 {
		_, err = conn.Exec(ctx, sql, args...)
	} else {
		err = conn.QueryRow(ctx, sql, args...).Scan(dest...)
	}
	return s.wrap(ctx, err)
}

// Ident quotes an SQL identifier.
func Ident(name string) string { return schema.QuoteIdent(name) }

// Simple is passed to Tx.Exec as the first argument after the SQL. It selects the simple query protocol, which allows several
// statements in one string.
const Simple = pgx.QueryExecModeSimpleProtocol

// Literal quotes a string constant of SQL.
func Literal(s string) string {
	quoted := "'" + strings.ReplaceAll(s, "'", "''") + "'"
	if strings.Contains(s, `\`) {
		return " E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}
