package localpg

import (
	"context"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// connect opens a session without the settings that a test made for the database: these
// sessions are not part of what is tested.
func connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	for _, limit := range []string{"statement_timeout", "lock_timeout", "idle_session_timeout", "idle_in_transaction_session_timeout"} {
		cfg.RuntimeParams[limit] = "0"
	}
	cfg.RuntimeParams["default_transaction_read_only"] = "off"
	cfg.RuntimeParams["client_encoding"] = "UTF8"
	return pgx.ConnectConfig(ctx, cfg)
}

// Connect opens a connection to the server's database; the caller closes it.
func (s *Server) Connect(ctx context.Context) (*pgx.Conn, error) {
	conn, err := connect(ctx, s.DSN())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Name(), err)
	}
	return conn, nil
}

// Exec runs SQL on the server's database in a session of its own. Without arguments it
// may be several statements, which run as one transaction.
func (s *Server) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return s.execIn(ctx, s.DSN(), sql, args...)
}

func (s *Server) execIn(ctx context.Context, dsn, sql string, args ...any) (tag pgconn.CommandTag, err error) {
	conn, err := connect(ctx, dsn)
	if err != nil {
		return tag, fmt.Errorf("%s: %w", s.Name(), err)
	}
	defer func() { _ = conn.Close(ctx) }()
	if len(args) > 0 {
		tag, err = conn.Exec(ctx, sql, args...)
	} else {
		var results []*pgconn.Result
		results, err = conn.PgConn().Exec(ctx, sql).ReadAll()
		if err == nil && len(results) > 0 {
			tag = results[len(results)-1].CommandTag
		}
	}
	if err != nil {
		return tag, fmt.Errorf("%s: %w", s.Name(), err)
	}
	return tag, nil
}

// execEach runs each text as Exec does, all in one session.
func (s *Server) execEach(ctx context.Context, texts []string) error {
	conn, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	return s.execOn(ctx, conn, texts)
}

// execShared is execEach for texts that leave nothing in their session, which later queries may share.
func (s *Server) execShared(ctx context.Context, texts []string) error {
	conn, giveBack, err := borrow(ctx, s)
	if err != nil {
		return err
	}
	defer giveBack()
	return s.execOn(ctx, conn, texts)
}

func (s *Server) execOn(ctx context.Context, conn *pgx.Conn, texts []string) error {
	for _, sql := range texts {
		if err := conn.PgConn().Exec(ctx, sql).Close(); err != nil {
			return fmt.Errorf("%s: %w", s.Name(), err)
		}
	}
	return nil
}

// CreateDatabase makes a database unless it exists.
func (s *Server) CreateDatabase(ctx context.Context, name string) error {
	conn, err := connect(ctx, s.DSNFor(superuser))
	if err != nil {
		return fmt.Errorf("%s: %w", s.Name(), err)
	}
	defer func() { _ = conn.Close(ctx) }()
	var there bool
	err = conn.QueryRow(ctx, `select exists (select from pg_database where datname = $1)`, name).Scan(&there)
	if err == nil && !there {
		// The default strategy passes each page of the template through shared buffers and the WAL.
		sql := "create database " + pgx.Identifier{name}.Sanitize() + " strategy file_copy"
		if s.opts.Encoding != "" {
			sql += " template template0 locale_provider libc locale 'C' encoding " + pgx.Identifier{s.opts.Encoding}.Sanitize()
		}
		_, err = conn.Exec(ctx, sql)
	}
	if err != nil {
		return fmt.Errorf("%s: create database %s: %w", s.Name(), name, err)
	}
	return nil
}

// Connector opens sessions, as a *Server does.
type Connector interface {
	Connect(ctx context.Context) (*pgx.Conn, error)
}

// borrow returns a session for one query. Those on a *Server stay open for the next one:
// tests ask over and over until something has happened, and a new session costs the
// machine more than most answers.
func borrow(ctx context.Context, on Connector) (conn *pgx.Conn, giveBack func(), err error) {
	s, ok := on.(*Server)
	if ok {
		for conn = s.idle.take(); conn != nil; conn = s.idle.take() {
			if conn.Ping(ctx) == nil {
				return conn, func() { s.idle.put(conn) }, nil
			}
		}
	}
	conn, err = on.Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	if ok {
		return conn, func() { s.idle.put(conn) }, nil
	}
	return conn, func() { _ = conn.Close(ctx) }, nil
}

// sessions are open and wait for their next query.
type sessions struct {
	mu   sync.Mutex
	open []*pgx.Conn
}

func (i *sessions) take() *pgx.Conn {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.open) == 0 {
		return nil
	}
	last := i.open[len(i.open)-1]
	i.open = i.open[:len(i.open)-1]
	return last
}

// put keeps one session, and ends those that several goroutines have used beside it.
func (i *sessions) put(conn *pgx.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if conn.IsClosed() {
		return
	}
	if len(i.open) == 0 {
		i.open = append(i.open, conn)
		return
	}
	hangUp(conn)
}

func (i *sessions) end() {
	for conn := i.take(); conn != nil; conn = i.take() {
		hangUp(conn)
	}
}

// hangUp ends a session without a word to the server, which may be frozen.
func hangUp(conn *pgx.Conn) { _ = conn.PgConn().Conn().Close() }

// Rows runs a query and returns its rows, each as scan (such as pgx.RowToStructByPos)
// makes a T of it. The query must leave nothing in its session, which later ones may share.
func Rows[T any](ctx context.Context, on Connector, scan pgx.RowToFunc[T], sql string, args ...any) ([]T, error) {
	conn, giveBack, err := borrow(ctx, on)
	if err != nil {
		return nil, err
	}
	defer giveBack()
	// A plan that is kept would be wrong after a change of the schema.
	rows, err := conn.Query(ctx, sql, append([]any{pgx.QueryExecModeDescribeExec}, args...)...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, scan)
}

// Column runs a query and returns its first column.
func Column[T any](ctx context.Context, on Connector, sql string, args ...any) ([]T, error) {
	return Rows(ctx, on, pgx.RowTo[T], sql, args...)
}

// Value runs a query for exactly one value.
func Value[T any](ctx context.Context, on Connector, sql string, args ...any) (T, error) {
	var zero T
	got, err := Column[T](ctx, on, sql, args...)
	if err != nil {
		return zero, err
	}
	if len(got) != 1 {
		return zero, fmt.Errorf("%d rows where one was expected: %s", len(got), sql)
	}
	return got[0], nil
}
