package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/chaos/history"
	"healer/internal/concurrent/beat"
)

// Connector opens sessions on a server.
type Connector interface {
	Connect(ctx context.Context) (*pgx.Conn, error)
}

// Hangup closes a session without waiting long for a server that may hang.
func Hangup(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx) // the socket is closed whatever the error
}

// Use is what a client does in a session.
type Use func(context.Context, *pgx.Conn) error

// Kept is a session that is opened when it is needed, and given up after an error.
type Kept struct {
	On Connector
	// Conn is nil while there is none.
	Conn *pgx.Conn
}

// Open connects, unless there is a session.
func (k *Kept) Open(ctx context.Context) (err error) {
	if k.Conn == nil {
		k.Conn, err = k.On.Connect(ctx)
	}
	return err
}

// Do calls do with the session.
func (k *Kept) Do(ctx context.Context, do Use) error {
	err := k.Open(ctx)
	if err == nil {
		err = do(ctx, k.Conn)
	}
	if err != nil {
		k.Close()
	}
	return err
}

// Repeat takes a Turn after each pause until ctx ends, and then closes the session.
func (k *Kept) Repeat(ctx context.Context, pause func() time.Duration, limit time.Duration, do Use) {
	defer k.Close()
	for beat.Sleep(ctx, pause()) {
		turn, cancel := Turn(ctx, limit)
		_ = k.Do(turn, do) // the next turn connects again
		cancel()
	}
}

// Close gives the session up, if there is one.
func (k *Kept) Close() {
	if k.Conn != nil {
		Hangup(k.Conn)
		k.Conn = nil
	}
}

// Do calls do with a new session, and closes that.
func Do(ctx context.Context, on Connector, do func(*pgx.Conn) error) error {
	conn, err := on.Connect(ctx)
	if err != nil {
		return err
	}
	defer Hangup(conn)
	return do(conn)
}

// Exec runs statements one after the other in a new session.
func Exec(ctx context.Context, on Connector, statements ...string) error {
	return Do(ctx, on, func(conn *pgx.Conn) error { return ExecIn(ctx, conn, statements...) })
}

// ExecIn runs statements one after the other.
func ExecIn(ctx context.Context, conn *pgx.Conn, statements ...string) error {
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

// Query returns rows for pgx.CollectRows or pgx.ForEachRow, which also return the error of the query.
func Query(ctx context.Context, conn *pgx.Conn, sql string, args ...any) pgx.Rows {
	rows, _ := conn.Query(ctx, sql, args...)
	return rows
}

// OwnSeries returns the SQL that gives the node with that index serial numbers that no other one has.
func OwnSeries(table string, index, nodes int) string {
	return fmt.Sprintf(`alter sequence %s_id_seq increment %d start %d restart`, table, nodes, index+1)
}

// Code returns the SQLSTATE of an error; empty if it is not a server's.
func Code(err error) string {
	var told *pgconn.PgError
	if !errors.As(err, &told) {
		return ""
	}
	return told.Code
}

// Refused reports whether the server has answered with an ERROR, which rolls the transaction back. After any other
// error the outcome of the last statement is unknown: a session may be ended after its commit.
func Refused(err error) bool {
	var told *pgconn.PgError
	return errors.As(err, &told) && told.SeverityUnlocalized == "ERROR"
}

// OutcomeOf says what a client knows after the statement that commits has returned this error.
func OutcomeOf(err error) history.Outcome {
	switch {
	case err == nil:
		return history.Committed
	case Refused(err):
		return history.Failed
	}
	return history.Unknown
}

// Commit commits the session's transaction, and says what its client knows afterwards.
func Commit(ctx context.Context, conn *pgx.Conn) (history.Outcome, error) {
	tag, err := conn.Exec(ctx, `commit`)
	if err == nil && tag.String() != "COMMIT" {
		return history.Failed, fmt.Errorf("the server answered %s to COMMIT", tag)
	}
	return OutcomeOf(err), err
}
