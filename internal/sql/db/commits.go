package db

import (
	"context"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

// writesSQL selects transactions with certain commit timestamps among the newest of a
// server. Reading the time alone costs a third of reading the origin as well.
const writesSQL = `SELECT (extract(epoch FROM z.at) * 1000000 - 946684800000000)::bigint, (z.w).roident, z.id
FROM (
	SELECT y.id, y.at, pg_catalog.pg_xact_commit_timestamp_origin((y.id % 4294967296)::text::xid) AS w
	FROM (
		SELECT x.id, pg_catalog.pg_xact_commit_timestamp((x.id % 4294967296)::text::xid) AS at
		FROM (SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next) s,
			LATERAL pg_catalog.generate_series(greatest(s.next - $2::bigint, 3), s.next - 1) AS x(id)
		WHERE x.id % 4294967296 >= 3 OFFSET 0
	) y WHERE y.at = ANY ($1::timestamptz[]) OFFSET 0
) z`

// NearXIDs and FarXIDs limit how many transaction IDs are searched backwards when commits are looked up by their commit
// timestamps, for example to find transactions of a lost node that a replay has missed. NearXIDs is the usual limit. FarXIDs
// applies when nothing shows where to look: when the WAL that a replay has read from its source had none of the transactions to
// replay, and in the search for the last transaction that the replay's target has applied from the lost node.
const (
	NearXIDs = 1_000_000
	FarXIDs  = 20_000_000
)

// WritesAt returns the commits with one of the times among the newest transactions: time,
// origin and id.
func WritesAt(ctx context.Context, conn *pgconn.PgConn, times []string, back int64) ([][][]byte, error) {
	slices.Sort(times)
	return Query(ctx, conn, writesSQL, TextArray(slices.Compact(times)), strconv.AppendInt(nil, back, 10))
}

// Numbers parses a row of integers.
func Numbers(row [][]byte, into ...*int64) (err error) {
	for i, p := range into {
		*p, err = strconv.ParseInt(string(row[i]), 10, 64)
		if err != nil {
			return err
		}
	}
	return nil
}

// NowQuery selects the time of the server's clock, in microseconds since 2000.
const NowQuery = `SELECT (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000 - 946684800000000)::bigint`

// Now returns the time of a server's clock, in microseconds since 2000.
func Now(ctx context.Context, conn *pgconn.PgConn) (micros int64, err error) {
	got, err := Query(ctx, conn, NowQuery)
	if err == nil {
		err = Numbers(got[0], &micros)
	}
	return micros, err
}

// IsTrue reads a boolean.
func IsTrue(b []byte) bool { return string(b) == "t" }
