package access

import (
	"context"
	"slices"
	"time"

	"healer/postgres"
)

// A commit keeps its locks while it waits for confirmation, and an apply worker that needs one confirms nothing. If that
// happens on several servers, they may be waiting for each other, and none of them can see that.

// deadlockAfter is how long a commit has to block replication before it counts as part of such a deadlock.
const deadlockAfter = time.Second

// blockingCommitsSQL selects the waiting commits for whose locks an apply worker or Healer waits, perhaps behind others.
const blockingCommitsSQL = `WITH RECURSIVE waiting(pid) AS (
	SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()
		AND (backend_type LIKE 'logical replication%' OR ` + ofHealer + `)
	UNION SELECT unnest(pg_blocking_pids(pid)) FROM waiting)
SELECT coalesce(jsonb_agg(backend_xid::text::bigint), '[]') FROM (` + waitingSQL + `) commits
WHERE pid IN (TABLE waiting) AND backend_xid IS NOT NULL`

// EndDeadlock terminates the sessions on the own server whose commits keep blocking replication, if one on a peer does
// too, and returns how many. Their transactions stay committed.
func EndDeadlock(ctx context.Context, own *postgres.Server, peers []*postgres.Server) (int, error) {
	var before, now []uint32
	if err := own.JSON(ctx, &before, blockingCommitsSQL); err != nil || len(before) == 0 {
		return 0, err
	}
	if err := postgres.Pause(ctx, deadlockAfter); err != nil {
		return 0, err
	}
	if !slices.ContainsFunc(peers, func(peer *postgres.Server) bool { return hasBlockingCommit(ctx, peer) }) {
		return 0, nil
	}
	err := own.JSON(ctx, &now, blockingCommitsSQL)
	if err != nil || !slices.ContainsFunc(now, func(xid uint32) bool { return slices.Contains(before, xid) }) {
		return 0, err
	}
	return len(now), EndTransactions(ctx, own, own.Name(), now)
}

func hasBlockingCommit(ctx context.Context, s *postgres.Server) bool {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	var xids []uint32
	return s.JSON(ctx, &xids, blockingCommitsSQL) == nil && len(xids) > 0
}
