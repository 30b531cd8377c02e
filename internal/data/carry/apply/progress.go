package apply

import (
	"context"
	"fmt"
	"strconv"

	"healer/internal/codes"
	"healer/internal/sql/db"
	"healer/topology"
)

// PostgreSQL advances a session's replication origin to the LSN that was set for a transaction not only at commit, but also
// at abort. So if an apply session ends between setting the LSN and the COMMIT, the target's progress covers a transaction
// that the target does not have. This can only affect the transaction whose LSN equals the progress. The target's commit
// timestamps show whether it was committed: for each transaction id they record the replication origin, and the commit
// timestamp from the origin node.

// reachedTime returns the artificial commit timestamp of the empty transaction that moves the progress to lsn: the LSN, read as
// microseconds since 2000. No real transaction has such a timestamp. It encodes the LSN because the newest transaction under
// the replication origin may come from an earlier recovery, which proves nothing about this one.
func reachedTime(lsn topology.LSN) int64 {
	return int64(lsn) //nolint:gosec // no server gets through half of the LSN range
}

// doubtRange is how many transaction ids are searched, newest first.
const doubtRange = 20_000_000

// Committed reports whether the target has really committed the transaction at its progress. The newest n transactions under
// the replication origin (not counting repairs) must all have the given commit timestamp. n is 1 unless the origin node
// committed several transactions within one microsecond.
func (s *Session) Committed(ctx context.Context, micros int64, n int) (bool, error) {
	// A function in the select list is evaluated only until the LIMIT is reached. The
	// OFFSETs keep the subqueries separate, because ids below 3 cause an error.
	const query = `
SELECT (extract(epoch FROM w.ts) * 1000000 - 946684800000000)::bigint
FROM (
  SELECT (o.w).timestamp AS ts, (o.w).roident AS id
  FROM (
    SELECT pg_catalog.pg_xact_commit_timestamp_origin(x.id::text::xid) AS w
    FROM (
      SELECT pg_catalog.generate_series(m.next - 1, greatest(m.next - %d, 3), -1) %% 4294967296 AS id
      FROM (SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next) m
      OFFSET 0
    ) x WHERE x.id >= 3 OFFSET 0
  ) o OFFSET 0
) w WHERE w.id IN (%s) LIMIT %d`
	got, err := db.Query(ctx, s.conn, fmt.Sprintf(query, doubtRange, db.OidList(s.originIDs), n))
	if err != nil {
		return false, s.wrap(fmt.Errorf("cannot read the commit timestamps, which show whether the last transaction replayed from %s was committed: %w", s.Target.Origin, err))
	}
	if len(got) == 0 {
		return false, s.unproven(ctx)
	}
	if string(got[0][0]) == strconv.FormatInt(reachedTime(s.progress), 10) {
		return true, nil // the progress was moved there after everything was applied
	}
	for _, row := range got {
		if string(row[0]) != strconv.FormatInt(micros, 10) {
			return false, nil
		}
	}
	return len(got) == n, nil
}

// unproven is called when no commit from the origin was found. It returns nil if the target has never committed one, and a
// Fault if the last one may be too old to be found.
func (s *Session) unproven(ctx context.Context) error {
	got, err := db.Query(ctx, s.conn, fmt.Sprintf(
		`SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint > %d`, doubtRange))
	if err != nil {
		return s.wrap(err)
	}
	if !db.IsTrue(got[0][0]) {
		return nil
	}
	return codes.New("progress_unproven").On(s.Target.Node).
		Remedy("if the node from which it was replayed is down, start it, and the recovery goes on; otherwise "+
			"compare the surviving nodes with healer verify --between NODE,NODE, and rebuild the one that is behind").
		Errorf("a recovery was interrupted, and Healer cannot tell whether it had committed transaction %s of %s on "+
			"this node, because more than %d transactions have been committed since",
			s.progress, s.Target.Origin, doubtRange)
}

// Proven reports whether the target alone can prove that it has the transaction at its progress. It can if no transaction has
// aborted since its newest commit from the origin, because then no abort can have moved the progress. An abort by the target's
// own clients also makes the result false. Another survivor's WAL, which Replay reads, must then decide.
func (s *Session) Proven(ctx context.Context) (bool, error) {
	const query = `
SELECT coalesce(bool_and(pg_catalog.pg_xact_status(a.id::text::xid8) IS DISTINCT FROM 'aborted'), true), count(DISTINCT c.id) > 0
FROM (SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next) m
CROSS JOIN LATERAL (
  SELECT w.id FROM (
    SELECT x.id, pg_catalog.pg_xact_commit_timestamp_origin((x.id %% 4294967296)::text::xid) AS w
    FROM (SELECT pg_catalog.generate_series(m.next - 1, greatest(m.next - %d, 3), -1) AS id OFFSET 0) x
    WHERE x.id %% 4294967296 >= 3 OFFSET 0
  ) w WHERE (w.w).roident IN (%s) LIMIT 1
) c
LEFT JOIN LATERAL pg_catalog.generate_series(c.id + 1, m.next - 1) AS a(id) ON true`
	got, err := db.Query(ctx, s.conn, fmt.Sprintf(query, doubtRange, db.OidList(s.originIDs)))
	if err != nil {
		return false, s.wrap(fmt.Errorf("cannot check which transactions of %s were committed: %w", s.Target.Origin, err))
	}
	return db.IsTrue(got[0][0]) && db.IsTrue(got[0][1]), nil
}
