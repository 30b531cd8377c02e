package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Pooled reports whether the DSN leads to a connection pooler instead of the server. It detects a pooler by comparing the process
// id announced at connection time with pg_backend_pid(). A proxy that only forwards bytes, such as HAProxy, does not count as a
// pooler.
func (s *Server) Pooled(ctx context.Context) (pooled bool, err error) {
	err = s.use(ctx, func(c *pgx.Conn) error {
		var pid uint32
		err := c.QueryRow(ctx, "SELECT pg_backend_pid()::bigint").Scan(&pid)
		pooled = pid != c.PgConn().PID()
		return err
	})
	return pooled && err == nil, err
}
