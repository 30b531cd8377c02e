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
	mostKeeping  = 2
	mostGating   = 10
)

// kept is the application_name of a session that has served a migration, and is kept for the next.
const kept = "healer: kept for migrations"

// resetSQL removes all that other sessions know a migration's session by.
const resetSQL = `SELECT pg_advisory_unlock_all(); SET idle_session_timeout = 0; SET application_name = '` + kept + `'`

// Deploying is an SQL condition for Healer's role: an agent has served a migration of any node in the last few seconds.
const Deploying = `EXISTS (SELECT FROM pg_stat_activity WHERE usename = session_user AND datname = current_database()
	AND (application_name = '` + kept + `' OR starts_with(application_name, 'healer: lock ')))`

// server is a node's server, with the sessions that earlier migrations have left.
type server struct {
	*postgres.Server
	// Those of each job are kept apart, because a session has to compile and plan whatever it runs.
	steering, keeping, gating *idle.Sessions
}

func newServer(s *postgres.Server) server {
	return server{
		Server:   s,
		steering: &idle.Sessions{For: keptFor, Most: mostSteering, Hangup: postgres.Hangup},
		keeping:  &idle.Sessions{For: keptFor, Most: mostKeeping, Hangup: postgres.Hangup},
		gating:   &idle.Sessions{For: keptFor, Most: mostGating, Hangup: postgres.Hangup},
	}
}

func (s server) close() {
	s.steering.Close()
	s.keeping.Close()
	s.gating.Close()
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

// spend disposes of a session whose last statement has returned err.
func (s session) spend(err error) {
	if err != nil {
		s.close()
		return
	}
	s.home.Put(s.conn)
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
