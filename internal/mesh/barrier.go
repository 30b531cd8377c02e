package mesh

import (
	"context"
	"time"

	"healer/internal/codes"
)

// Barrier waits for replication to catch up, so that a comparison does not mistake lag for a difference. Group.Barrier is one.
type Barrier = func(ctx context.Context) error

// Barrier waits until every link has applied all that its provider had committed at the time of the call. It has no timeout other
// than that of ctx.
func (g *Group) Barrier(ctx context.Context) error { return g.mesh.engine.Barrier(ctx, g.Links) }

// Within returns a Barrier that gives each call of wait a timeout. If the timeout expires, the error is passed through late.
func Within(limit time.Duration, wait Barrier, late func(error) error) Barrier {
	return func(ctx context.Context) error {
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		err := wait(limited)
		if err != nil && limited.Err() != nil && ctx.Err() == nil {
			return late(err)
		}
		return err
	}
}

// ByFlag is like Within, for a timeout set by a command-line flag. The error tells the operator which flag to raise.
func ByFlag(flag string, limit time.Duration, wait Barrier) Barrier {
	return Within(limit, wait, func(err error) error {
		return codes.New("replication_late").Transient().
			Remedyf("run healer status to see what delays replication, or allow more time with %s", flag).
			Wrap(err)
	})
}
