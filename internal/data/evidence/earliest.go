package evidence

import (
	"context"
	"fmt"
	"math"

	"healer/internal/data/wal"
	"healer/topology"
)

// firstCommits is how many transactions Earliest looks at: timestamps are not quite in the order of the log.
const firstCommits = 1000

// Earliest returns the earliest commit timestamp among the first transactions after a position of the node's log that
// count, by the name of their origin; math.MaxInt64 if there is none. It fails if the log does not reach back that far.
func (h *History) Earliest(ctx context.Context, node string, from topology.LSN, counts func(origin string) bool) (int64, error) {
	if h == nil || from == 0 {
		return 0, fmt.Errorf("it is unknown where to read the history of %s", node)
	}
	log, err := h.open(ctx, from)
	if err != nil {
		return 0, err
	}
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // it was only read
	if log.From != from {
		return 0, fmt.Errorf("the history of %s begins at %s, after %s", node, log.From, from)
	}
	earliest, seen := int64(math.MaxInt64), 0
	for m, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err != nil {
			return 0, err
		}
		if m.Kind != wal.MsgBegin || !counts(m.Tx.Origin) {
			continue
		}
		if earliest, seen = min(earliest, m.Tx.Time), seen+1; seen == firstCommits {
			break
		}
	}
	return earliest, nil
}
