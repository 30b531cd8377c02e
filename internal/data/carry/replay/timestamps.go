package replay

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Books gives a replay access to the source's commit timestamps. They record a time and a replication origin for each
// transaction id, and so show which of the origin's transactions the source has, independently of its WAL. A replay checks the
// stream against them, because a slot that somebody has advanced silently omits transactions.
type Books struct {
	// Conn is a session on the source; the caller closes it.
	Conn *pgconn.PgConn
	// Received lists the tables that the source replicates from the origin. Publications lists the publications used to decode
	// its WAL; it is empty if the output plugin is not pgoutput.
	Received     []topology.TableName
	Publications []string
	// Far is set if round trips to the source are slow; see apply.Target.Far.
	Far bool
}

const (
	// realTimeFloor is the year 2010, in microseconds since 2000. The artificial commit timestamps written by Reach are
	// earlier, and all real ones are later.
	realTimeFloor = 315_619_200_000_000
	// pageXids limits the number of transaction ids that one statement reads.
	pageXids = 1 << 16
)

// commitTimestamps queries the source's commit timestamps for transactions from the origin.
type commitTimestamps struct {
	Books
	node string
	// originIDs are the replication origin ids under which the source has applied the origin node's transactions.
	originIDs []uint32
	// next is the next transaction id. originAge is the age, in transaction ids, of the source's replication origin for the
	// origin node. Older transactions with the same replication origin id belong to some other node.
	next, originAge int64
}

// committed is a transaction according to the commit timestamps: its id and its time.
type committed struct{ xid, at int64 }

func (b Books) open(ctx context.Context, g Gap) (*commitTimestamps, error) {
	out := &commitTimestamps{Books: b, node: g.Source}
	for id, node := range db.Writers(g.Authors) {
		if node == g.Origin {
			out.originIDs = append(out.originIDs, id)
		}
	}
	got, err := db.AskAll(ctx, b.Conn, db.Configuring(b.Conn, append(db.TextSettings(), db.Set("jit", "off"))),
		db.Statement{SQL: originAgeSQL, Params: [][]byte{[]byte(g.SourceOrigin)}})
	if err != nil {
		return nil, out.wrap(err)
	}
	originAge := got[1]
	if len(originAge) == 0 {
		return nil, fmt.Errorf("cannot replay the transactions of failed node %s from %s, because the replication origin %s that identifies them no longer exists on %[2]s; "+
			"its subscription was probably dropped: healer recovery plan --failed %[1]s shows what is still possible", g.Origin, out.node, g.SourceOrigin)
	}
	var id int64
	if err := db.Numbers(originAge[0], &id, &out.next, &out.originAge); err != nil {
		return nil, out.wrap(err)
	}
	out.originIDs = append(out.originIDs, uint32(id)) //nolint:gosec // an OID
	return out, nil
}

func (b *commitTimestamps) wrap(err error) error {
	return fmt.Errorf("cannot read the commit timestamps of %s: %w", b.node, err)
}

// originAgeSQL selects a replication origin's id, the next transaction id, and the age of the replication origin in transaction
// ids. If its catalog row was frozen long ago, its xmin may appear to be in the future.
const originAgeSQL = `SELECT o.roident, s.next, CASE WHEN age(o.xmin) > 0 THEN age(o.xmin) ELSE 2147483647 END
FROM pg_catalog.pg_replication_origin o,
	(SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next) s
WHERE o.roname = $1`

// mayShowAll is false for an engine with a message queue, some of whose transactions cannot be checked.
func (b Books) mayShowAll(g Gap) bool { return len(b.Publications) > 0 && g.Queue.Name == "" }

// showsAll reports whether the publications cover everything that the source receives from the origin. If they do,
// any transaction that is not in the stream is missing. The server opens every table for the answer, so ask only if one is not.
func (b *commitTimestamps) showsAll(ctx context.Context, g Gap) (bool, error) {
	if !b.mayShowAll(g) {
		return false, nil
	}
	schemas, names := make([]string, len(b.Received)), make([]string, len(b.Received))
	for i, t := range b.Received {
		schemas[i], names[i] = t.Schema, t.Name
	}
	got, err := db.AskAll(ctx, b.Conn, db.Statement{
		SQL: `SELECT NOT EXISTS (SELECT * FROM unnest($1::text[], $2::text[])
EXCEPT SELECT t.schemaname::text, t.tablename::text FROM pg_catalog.pg_publication_tables t
	WHERE t.pubname = ANY ($3::text[]) AND t.rowfilter IS NULL)`,
		Params: [][]byte{db.TextArray(schemas), db.TextArray(names), db.TextArray(b.Publications)},
	})
	if err != nil {
		return false, b.wrap(err)
	}
	return db.IsTrue(got[0][0][0]), nil
}

// pageSQL selects the origin's commits that lie in the given ranges of transaction ids and are later than $3, one row per
// timestamp. A row with a NULL id means that there is also a commit that is not later. The timestamp is tested first, because
// reading the replication origin costs three times as much.
const pageSQL = `WITH x AS MATERIALIZED (
	SELECT g AS id, pg_catalog.pg_xact_commit_timestamp((g %% 4294967296)::text::xid) AS at
	FROM unnest($1::bigint[], $2::bigint[]) AS r(a, b), LATERAL pg_catalog.generate_series(r.a, r.b) AS g
	WHERE g %% 4294967296 >= 3
), w AS (
	SELECT id, at, (pg_catalog.pg_xact_commit_timestamp_origin((id %% 4294967296)::text::xid)).roident AS origin
	FROM x WHERE at > $3::timestamptz OFFSET 0
), o AS (
	SELECT at, (pg_catalog.pg_xact_commit_timestamp_origin((id %% 4294967296)::text::xid)).roident AS origin
	FROM x WHERE at <= $3::timestamptz AND at > '2010-01-01 00:00+00' OFFSET 0
)
SELECT min(id), (extract(epoch FROM at) * 1000000 - 946684800000000)::bigint FROM w WHERE origin IN (%[1]s) GROUP BY at
UNION ALL (SELECT NULL, 0 FROM o WHERE origin IN (%[1]s) LIMIT 1)`

// page returns the origin's commits in the ranges that are later than since, and whether there are also older ones.
func (b *commitTimestamps) page(ctx context.Context, ranges []xidRange, since int64) (newer []committed, older bool, err error) {
	if len(ranges) == 0 {
		return nil, false, nil
	}
	from, to := make([]string, len(ranges)), make([]string, len(ranges))
	for i, r := range ranges {
		from[i], to[i] = strconv.FormatInt(r.from, 10), strconv.FormatInt(r.to, 10)
	}
	got, err := db.Query(ctx, b.Conn, fmt.Sprintf(pageSQL, db.OidList(b.originIDs)), db.TextArray(from), db.TextArray(to), []byte(db.Timestamp(max(since, realTimeFloor))))
	if err != nil {
		return nil, false, b.wrap(err)
	}
	for _, r := range got {
		if r[0] == nil {
			older = true
			continue
		}
		var c committed
		if err := db.Numbers(r, &c.xid, &c.at); err != nil {
			return nil, false, b.wrap(err)
		}
		newer = append(newer, c)
	}
	return newer, older, nil
}

// before returns the origin's commits that have a lower id than xid, are later than since, and are not in seen. It searches
// backwards, through at most limit ids, and stops at a commit that is not later than since.
func (b *commitTimestamps) before(ctx context.Context, xid int64, seen xidSet, since, limit int64) (out []committed, err error) {
	end := max(b.next-b.originAge, xid-limit, 3)
	for size := int64(1 << 9); xid > end; size = min(size*4, pageXids) {
		from := max(xid-size, end)
		newer, older, err := b.page(ctx, seen.absent(from, xid-1), since)
		if err != nil {
			return nil, err
		}
		out = append(out, newer...)
		if older {
			break
		}
		xid = from
	}
	return out, nil
}

// missingBetween returns the origin's commits with ids in [from, to] that are not in seen.
func (b *commitTimestamps) missingBetween(ctx context.Context, from, to int64, seen xidSet) (out []committed, err error) {
	for ; from <= to; from += pageXids {
		newer, _, err := b.page(ctx, seen.absent(from, min(from+pageXids-1, to)), realTimeFloor)
		if err != nil {
			return nil, err
		}
		out = append(out, newer...)
	}
	return out, nil
}

// full adds the epoch to a 32-bit transaction id, choosing the newest match.
func (b *commitTimestamps) full(xid uint32) int64 {
	return b.next - int64(uint32(b.next)-xid) //nolint:gosec // ids have 32 bits
}

// workerXidsSQL selects transactions that the apply worker has committed under the replication origin for its own bookkeeping.
// It records that a table's initial copy is finished and, once after that, that two_phase is enabled. These commits have the
// timestamp of the last applied transaction or, if there is none, the worker's current time. A pg_subscription_rel row without
// an LSN is not bookkeeping: a replicated CREATE TABLE from the origin wrote it.
const workerXidsSQL = `WITH s AS (
	SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next
), r AS (
	SELECT s.next - age(r.xmin) AS id, r.srsublsn FROM pg_catalog.pg_subscription_rel r, s WHERE age(r.xmin) > 0
), t AS (
	SELECT greatest((SELECT max(id) FROM r), s.next - $1::bigint, 2) + 1 AS since, s.next FROM s
	WHERE EXISTS (SELECT FROM pg_catalog.pg_subscription WHERE subtwophasestate = 'e' AND $2 = 'pg_' || oid)
)
SELECT id FROM r WHERE srsublsn IS NOT NULL UNION ALL
(SELECT y.id FROM (SELECT g AS id, (pg_catalog.pg_xact_commit_timestamp_origin((g %% 4294967296)::text::xid)).roident AS origin
	FROM t, LATERAL pg_catalog.generate_series(t.since, least(t.next - 1, t.since + 100000)) AS g WHERE g %% 4294967296 >= 3 OFFSET 0) y
WHERE y.origin IN (%s) LIMIT 1)`

// fromRecovery reports whether the source may have received the transactions through a recovery, which is recognized by the
// artificial commit timestamp that Reach writes at its end. In a recovery, a transaction that loses all its conflicts commits
// without changing a row, and so is not in the stream.
func (b *commitTimestamps) fromRecovery(ctx context.Context, of []committed) (bool, error) {
	got, err := db.Query(ctx, b.Conn, `SELECT EXISTS (SELECT FROM pg_catalog.generate_series($1::bigint, $2::bigint - 1) AS g
WHERE CASE WHEN g % 4294967296 >= 3 THEN pg_catalog.pg_xact_commit_timestamp((g % 4294967296)::text::xid) < '2010-01-01 00:00+00' END)`,
		strconv.AppendInt(nil, slices.MinFunc(of, func(x, y committed) int { return int(x.xid - y.xid) }).xid, 10), strconv.AppendInt(nil, b.next, 10))
	if err != nil {
		return false, b.wrap(err)
	}
	return db.IsTrue(got[0][0]), nil
}

// wroteRows reports whether a table of the source has rows last written by one of the transactions.
func (b *commitTimestamps) wroteRows(ctx context.Context, tables []topology.TableName, of []committed) (bool, error) {
	ids := make([]string, len(of))
	for i, c := range of {
		ids[i] = strconv.FormatInt(c.xid%(1<<32), 10)
	}
	if err := db.Configure(ctx, b.Conn, []db.Setting{db.Set("enable_seqscan", "on")}); err != nil {
		return false, b.wrap(err)
	}
	for _, t := range tables {
		got, err := db.Query(ctx, b.Conn, "SELECT EXISTS (SELECT FROM "+schema.QuoteTable(t)+" AS t WHERE t.xmin = ANY ($1::xid[]))", db.TextArray(ids))
		if err != nil {
			return false, b.wrap(fmt.Errorf("table %s: %w", t, err))
		}
		if db.IsTrue(got[0][0]) {
			return true, nil
		}
	}
	return false, nil
}
