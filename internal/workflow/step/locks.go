package step

import (
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
)

// Locks are advisory locks that a running plan holds, each in a session of its own. The zero value holds none. It is safe for
// concurrent use.
type Locks struct {
	mu   sync.Mutex
	held []*pgconn.PgConn
}

// Take opens a session to the node, and keeps it if take gets its lock.
func (l *Locks) Take(ctx context.Context, nodes *Nodes, node string, take func(*pgconn.PgConn) error) error {
	conn, err := nodes.Session(ctx, node)
	if err != nil {
		return err
	}
	if err := take(conn); err != nil {
		return errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = append(l.held, conn)
	return nil
}

// Release unlocks explicitly before it closes the sessions, because a server may notice a closed session only later.
func (l *Locks) Release(ctx context.Context) error {
	l.mu.Lock()
	held := l.held
	l.held = nil
	l.mu.Unlock()
	var errs []error
	for _, conn := range held {
		if !conn.IsClosed() { // if it is, its server has released the lock
			errs = append(errs, conn.Exec(ctx, "SELECT pg_catalog.pg_advisory_unlock_all()").Close(), conn.Close(ctx))
		}
	}
	return errors.Join(errs...)
}
