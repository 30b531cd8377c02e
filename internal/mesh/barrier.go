package mesh

import (
	"context"
	"time"

	"healer/topology"
)

// Barrier is a wait that a comparison needs before it believes a difference, such as Group.Barrier.
type Barrier = func(ctx context.Context) error

// Barrier returns when each link has applied what its provider had committed when it was called. Only ctx limits it.
func (g *Group) Barrier(ctx context.Context) error { return g.mesh.engine.Barrier(ctx, g.Links) }

// Within limits each wait. late makes the error of one that has reached the limit.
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

// ByFlag is Within for a limit that an operator has set with this flag, and may raise.
func ByFlag(flag string, limit time.Duration, wait Barrier) Barrier {
	return Within(limit, wait, func(err error) error {
		return &topology.Fault{
			Class: topology.Transient, Code: "replication_late", Err: err,
			Hint: "see what holds up the replication with healer status, or allow it more time with " + flag,
		}
	})
}
