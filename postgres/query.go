package postgres

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"healer/internal/data/server/schema"
)

// JSON runs a query that returns one row of one JSON value and decodes it. A
// SELECT built with jsonb_build_object reads any number of catalogs in one
// round trip and one snapshot. No row is an error (pgx.ErrNoRows).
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

// use runs fn on a connection of the pool that lives: one may have died with its
// server while it lay there, and that must not make a living server look dead. So it
// is asked unless its socket shows nothing unusual. A connection that broke leaves the
// pool at once. (The driver cancels what ran on it in the background, for many seconds
// when the server hangs; the pool would be full of those, and of no use when the server
// is back.)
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
		if !quiet(conn.Conn().PgConn().Conn()) {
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

// acquire takes a connection of the pool. If none is idle and the server is Far, it takes what comes first: a new
// one, or one that somebody gives back. The pool keeps the new one in either case.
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
		if again(); err == nil || !freed {
			return conn, err
		}
	}
	return s.pool.Acquire(ctx)
}

func (s *Server) release(conn *pgxpool.Conn) {
	conn.Release()
	select {
	case s.freed <- struct{}{}:
	default:
	}
}

// Slow runs one statement that may take longer than the pool's statement
// timeout, bounded by ctx alone, on a connection of its own, and scans its only
// row into dest, if any. When ctx ends, the statement is cancelled at the
// server, and Slow returns when it has ended there.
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

// Simple is, as the first argument of Tx.Exec, what allows several statements
// in one string.
const Simple = pgx.QueryExecModeSimpleProtocol

// Literal quotes a string constant of SQL.
func Literal(s string) string {
	quoted := "'" + strings.ReplaceAll(s, "'", "''") + "'"
	if strings.Contains(s, `\`) {
		return " E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}
