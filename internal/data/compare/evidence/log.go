package evidence

import (
	"context"
	"time"

	"healer/internal/data/server/wal"
	"healer/topology"
)

// Log is a stretch of a node's WAL that ends at the present, with the writes of all origins.
type Log struct {
	// Stream has the transactions committed from From up to Until. Its reader closes it.
	Stream      *wal.Stream
	From, Until topology.LSN
	// Since returns a time, by the node's clock, after which every change of the table is in the
	// stream; zero if there is no such time, or it is not known.
	Since func(topology.TableName) time.Time
}

// OpenLog opens a node's log at a position. If that is 0, or the node no longer has it, the log
// begins as early as it can.
type OpenLog func(ctx context.Context, from topology.LSN) (Log, error)
