package evidence

import (
	"context"
	"time"

	"healer/internal/data/server/wal"
	"healer/topology"
)

// Log is a range of a node's WAL that ends at the present. It includes the writes of all origins.
type Log struct {
	// Stream has the transactions committed from From up to Until. Its reader closes it.
	Stream      *wal.Stream
	From, Until topology.LSN
	// Since returns a time, by the node's clock, after which every change to the table is in the stream; zero if none is known.
	Since func(topology.TableName) time.Time
	// Begins is that time for a table that was published all along. Without it, no delta-apply column is corrected.
	Begins time.Time
}

// OpenLog opens a node's WAL at the LSN from. If from is 0, or the node no longer has that WAL, the Log starts as early as
// possible.
type OpenLog func(ctx context.Context, from topology.LSN) (Log, error)
