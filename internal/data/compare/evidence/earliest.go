package evidence

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// firstCommits is how many transactions Earliest looks at, because commit timestamps are not strictly in WAL order.
const firstCommits = 1000

// Earliest returns the earliest commit timestamp among the first transactions after the LSN from, or math.MaxInt64 if there
// are none. counts selects transactions by the name of their replication origin. It fails if the node no longer has the WAL at
// from.
func (h *History) Earliest(ctx context.Context, node string, from topology.LSN, counts func(origin string) bool) (int64, error) {
	first, err := h.commits(ctx, node, from, counts, firstCommits)
	if err != nil {
		return 0, err
	}
	return slices.Min(append(first, math.MaxInt64)), nil
}

// OwnCommits returns the commit timestamps of all transactions of the node's own clients after the LSN from. It fails if the
// node no longer has the WAL at from.
func (h *History) OwnCommits(ctx context.Context, node string, from topology.LSN) (out []time.Time, _ error) {
	all, err := h.commits(ctx, node, from, func(origin string) bool { return origin == "" }, math.MaxInt)
	for _, at := range all {
		out = append(out, keyset.Time(at))
	}
	return out, err
}

func (h *History) commits(ctx context.Context, node string, from topology.LSN, counts func(origin string) bool, most int) (times []int64, _ error) {
	if h == nil || from == 0 {
		return nil, notRetained(node)
	}
	log, err := h.open(ctx, from)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // it was only read
	if log.From != from {
		return nil, fmt.Errorf("the WAL of %s from LSN %s is no longer retained, only that from LSN %s; no action is needed, as Healer goes on without it", node, from, log.From)
	}
	for m, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err != nil {
			return nil, err
		}
		if m.Kind != wal.MsgBegin || !counts(m.Tx.Origin) {
			continue
		}
		times = append(times, m.Tx.Time)
		if len(times) == most {
			break
		}
	}
	return times, nil
}

// notRetained is the error for a node whose history slot is missing, or whose starting LSN is unknown.
func notRetained(node string) error {
	return fmt.Errorf("the recent WAL of %s cannot be read, because no replication slot of Healer is known to retain it; no action is needed, as Healer goes on without it", node)
}
