package db

import (
	"context"
	"crypto/rand"

	"github.com/jackc/pgx/v5/pgconn"
)

// preparedKey is where a connection has the names of its prepared statements, by their text.
const preparedKey = "healer.db.prepared"

// AskPrepared is Ask for a few statements that a session runs time after time, and that take longer to plan than to
// run. The session keeps them; to prepare them takes no further round trip.
func AskPrepared(ctx context.Context, conn *pgconn.PgConn, statements ...Statement) []Answer {
	names, has := conn.CustomData()[preparedKey].(map[string]string)
	if !has {
		names = map[string]string{}
		conn.CustomData()[preparedKey] = names
	}
	answers := ask(ctx, conn, statements, func(pipe *pgconn.Pipeline, s Statement) {
		if names[s.SQL] == "" {
			names[s.SQL] = "healer_" + rand.Text()
			pipe.SendPrepare(names[s.SQL], s.SQL, nil)
		}
		pipe.SendQueryPrepared(names[s.SQL], s.Params, nil, nil)
	})
	for i, a := range answers {
		if a.Err != nil { // perhaps it was not prepared
			delete(names, statements[i].SQL)
		}
	}
	return answers
}

// Deallocate drops all prepared statements of a session.
func Deallocate(ctx context.Context, conn *pgconn.PgConn) error {
	delete(conn.CustomData(), preparedKey)
	return conn.Exec(ctx, "DEALLOCATE ALL").Close()
}
