// Package session has what the applications of chaos runs share in talking to a server.
package session

import (
	"context"

	"github.com/jackc/pgx/v5"

	"healer/chaos/workload"
	"healer/postgres"
)

// Do calls do with a new session, and closes that without waiting for a server that may hang.
func Do(ctx context.Context, on workload.Connector, do func(*pgx.Conn) error) error {
	conn, err := on.Connect(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn.PgConn())
	return do(conn)
}
