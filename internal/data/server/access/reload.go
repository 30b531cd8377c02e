package access

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/postgres"
)

const (
	// codeVoid is the fault code for a reload that the server has not applied.
	codeVoid = "reload_void"
	// usualReload is how long a reload may take before the server is tested for having rejected it.
	usualReload = 100 * time.Millisecond
)

// Reload makes a server reload its configuration files. It returns once new sessions get the new values, and a permanent fault if
// the server rejects the files.
type Reload func(context.Context) error

// PlainReload returns the Reload for a server that no Switch keeps writable.
func PlainReload(s *postgres.Server) Reload {
	return func(ctx context.Context) error {
		return onOneSession(ctx, s, func(conn *pgx.Conn) error {
			_, err := reload(ctx, s, conn)
			return err
		})
	}
}

// onOneSession lends do a session of the pool, outside a transaction. Unlike a new session, that is available on a server that is
// full or shutting down, and after Healer's password has changed. do may set application_name.
func onOneSession(ctx context.Context, s *postgres.Server, do func(*pgx.Conn) error) error {
	return s.Tx(ctx, nil, func(tx postgres.Tx) error {
		conn := tx.Conn()
		_, err := conn.Exec(ctx, "COMMIT")
		if err == nil {
			err = do(conn)
		}
		_, unusable := conn.Exec(ctx, "BEGIN; RESET application_name; COMMIT AND CHAIN", postgres.Simple)
		if unusable != nil {
			postgres.Hangup(conn.PgConn())
		}
		return err
	})
}

// reload returns the time at which conn has applied the files. The postmaster has done so before.
//
// A server that rejects the files says so only in its log, and no timeout tells that from a slow one. But the postmaster handles a
// reload, and signals the sessions, before it accepts another connection (ServerLoop in postmaster.c). So once it has answered a
// new connection, even with a refusal, there is nothing left to wait for.
func reload(ctx context.Context, s *postgres.Server, conn *pgx.Conn) (loaded time.Time, err error) {
	var before time.Time
	err = conn.QueryRow(ctx, "SELECT pg_conf_load_time() FROM pg_reload_conf()").Scan(&before)
	for began, answers := time.Now(), 0; err == nil; {
		err = conn.QueryRow(ctx, "SELECT pg_conf_load_time()").Scan(&loaded)
		switch {
		case err != nil || !loaded.Equal(before):
			return loaded, err
		case answers == 2: // the first may have overtaken the signal
			return loaded, voidReload(s.Name())
		case time.Since(began) < usualReload:
			err = postgres.Pause(ctx, poll)
		default:
			answers++
			err = knock(ctx, s)
			if refusal(err) != nil {
				err = nil
			}
		}
	}
	return loaded, err
}

func voidReload(node string) error {
	return codes.New(codeVoid).On(node).
		Remedyf("find the line as a superuser on %s, and correct it: SELECT sourcefile, sourceline, "+
			"error FROM pg_file_settings WHERE error IS NOT NULL", node).
		Errorf("the server cannot reload its configuration, " +
			"because postgresql.conf or a file that it includes has an error")
}

// knock opens a session and closes it again.
func knock(ctx context.Context, s *postgres.Server) error {
	conn, err := s.Session(ctx)
	if err == nil {
		postgres.Hangup(conn)
	}
	return err
}

// refusal returns the server's own error in err; nil if the server has not answered.
func refusal(err error) *pgconn.PgError {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	return pg
}
