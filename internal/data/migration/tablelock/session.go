package tablelock

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/idle"
	"healer/postgres"
)

// answerWithin limits a login and a short statement.
const answerWithin = 5 * time.Second

// undefinedFunction is the SQLSTATE from a node that has the SQL of an earlier release.
const undefinedFunction = "42883"

// A deployment runs one migration after another, so their sessions are kept for a moment.
const (
	keptFor      = 5 * time.Second
	mostSteering = 3
	mostCalling  = 10
)

// resetSQL removes all that other sessions know a session by.
const resetSQL = `SELECT pg_advisory_unlock_all(); SET idle_session_timeout = 0; RESET application_name`

// server is a node's server, with the sessions that earlier migrations have left.
type server struct {
	*postgres.Server
	// Those of gates and gatekeepers are kept apart, because a session has to compile and plan whatever it runs.
	steering, calling *idle.Sessions
}

func newServer(s *postgres.Server) server {
	return server{
		Server:   s,
		steering: &idle.Sessions{For: keptFor, Most: mostSteering, Hangup: postgres.Hangup},
		calling:  &idle.Sessions{For: keptFor, Most: mostCalling, Hangup: postgres.Hangup},
	}
}

// session is a connection outside the pool, whose connections may all be waiting at a gate.
type session struct {
	server server
	conn   *pgconn.PgConn
	// home keeps it after its work.
	home *idle.Sessions
}

func (s server) connect(ctx context.Context) (session, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	conn, err := s.Session(ctx)
	return session{server: s, conn: conn}, err
}

// take is connect, but prefers an idle session.
func (s server) take(ctx context.Context, from *idle.Sessions) (session, error) {
	if conn := from.Take(); conn != nil {
		return session{s, conn, from}, nil
	}
	taken, err := s.connect(ctx)
	taken.home = from
	return taken, err
}

func (s session) reset(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	return s.conn.Exec(ctx, resetSQL).Close()
}

func (s session) close() { postgres.Hangup(s.conn) }

// ask is query for a short statement.
func (s session) ask(ctx context.Context, into any, sql string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	return s.query(ctx, into, sql, args...)
}

// query decodes the JSON that a statement selects, unless that is NULL or void.
func (s session) query(ctx context.Context, into any, sql string, args ...any) error {
	params := make([][]byte, len(args))
	for i, arg := range args {
		params[i] = []byte(fmt.Sprint(arg))
	}
	rows, err := db.Query(ctx, s.conn, sql, params...)
	if err != nil || len(rows[0][0]) == 0 {
		return postgres.Wrap(s.server.Name(), err)
	}
	return json.Unmarshal(rows[0][0], into)
}

func array(ids []uint32) string { return "{" + db.OidList(ids) + "}" }
