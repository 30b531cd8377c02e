package member

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/concurrent/beat"
	"healer/internal/sql/db"
	"healer/planner"
	"healer/postgres"
)

// lockRetry is the pause between two attempts at a node's lock.
const lockRetry = 100 * time.Millisecond

// ErrLocked is the cause of Lock's fault if another run has the node's lock.
var ErrLocked = errors.New("an agent or another command is already adding, rebuilding or readmitting this node")

// Lock keeps out other runs that add, rebuild or readmit the server's node, until unlock is called. If one is under way, it waits
// at most limit for its end.
func Lock(ctx context.Context, s *postgres.Server, limit time.Duration) (unlock func(), _ error) {
	conn, err := s.Session(ctx)
	if err != nil {
		return nil, err
	}
	if err := awaitLock(ctx, conn, s.Name(), time.Now().Add(limit)); err != nil {
		postgres.Hangup(conn)
		return nil, err
	}
	return func() { postgres.Hangup(conn) }, nil
}

// awaitLock polls, because a statement that waited would hold a snapshot for as long as the other run takes.
func awaitLock(ctx context.Context, conn *pgconn.PgConn, node string, deadline time.Time) error {
	for {
		got, err := db.Query(ctx, conn, `SELECT 1 WHERE pg_try_advisory_lock(`+db.MemberLock+`)`)
		switch {
		case err != nil:
			return postgres.Wrap(node, err)
		case len(got) > 0:
			return nil
		case time.Now().After(deadline):
			return codes.New(string(planner.RecoveryRunning)).On(node).Conflict().
				Remedy("wait until it ends, or find it in healer recovery history and stop it: " +
					"healer recovery cancel ID").
				Wrap(ErrLocked)
		}
		if !beat.Sleep(ctx, lockRetry) {
			return context.Cause(ctx)
		}
	}
}

// lock holds the node's lock until the run is closed, unless the caller does.
func (r *run) lock(ctx context.Context) error {
	if r.Locked {
		return nil
	}
	unlock, err := Lock(ctx, r.Servers[r.node], r.LockWait)
	if err == nil {
		r.unlock = unlock
	}
	return err
}
