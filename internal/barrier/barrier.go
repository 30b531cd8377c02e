// Package barrier makes the waits that a comparison needs before it believes a difference: until the nodes have
// applied what the others had committed.
package barrier

import (
	"context"
	"time"

	"healer/internal/data/rowsync/bykey"
	"healer/postgres/engine"
	"healer/topology"
)

// Of waits for these directions of replication. await is an engine's Barrier, or one that does more meanwhile.
func Of(await func(context.Context, []engine.Pair) error, pairs []engine.Pair) bykey.Barrier {
	return func(ctx context.Context) error { return await(ctx, pairs) }
}

// Within limits each wait. late makes the error of one that has reached the limit.
func Within(limit time.Duration, wait bykey.Barrier, late func(error) error) bykey.Barrier {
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
func ByFlag(flag string, limit time.Duration, wait bykey.Barrier) bykey.Barrier {
	return Within(limit, wait, func(err error) error {
		return &topology.Fault{
			Class: topology.Transient, Code: "replication_late", Err: err,
			Hint: "see what holds up the replication with healer status, or allow it more time with " + flag,
		}
	})
}
