package tablelock

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/postgres"
)

// answerWithin limits a login and a short statement.
const answerWithin = 5 * time.Second

// undefinedFunction is the SQLSTATE from a node that has the SQL of an earlier release.
const undefinedFunction = "42883"

// session is a connection outside the pool, whose connections may all be waiting at a gate.
type session struct {
	server *postgres.Server
	conn   *pgconn.PgConn
}

func connect(ctx context.Context, server *postgres.Server) (session, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	conn, err := server.Session(ctx)
	return session{server, conn}, err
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
