package replay

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// Books give access to the source's commit timestamps, which show, without its log, which
// transactions of F it has: a time and an origin for each transaction id. A replay checks
// the log against them, because a slot that somebody has moved forward silently shows
// less than there is.
type Books struct {
	// Conn is a session on S; the caller closes it.
	Conn *pgconn.PgConn
	// Received are the tables that S replicates from F, Publications those with which its
	// log is decoded; none if another output plugin decodes it.
	Received     []topology.TableName
	Publications []string
	// Far is as in Target, for S.
	Far bool
}

const (
	// sureMicros is later than all times that Reach invents, and earlier than any time of
	// a node's clock: 2010, in microseconds since 2000.
	sureMicros = 315_619_200_000_000
	// pageXids is how many ids one statement reads at most.
	pageXids = 1 << 16
)

// books are Books in use.
type books struct {
	Books
	node string
	// originIDs are the ids under which S has F's transactions.
	originIDs []uint32
	// next is the next transaction id, life how many ids were used since S created its
	// origin for F. Transactions before that with the same origin id are not F's.
	next, life int64
	// strict is set when the log shows all that S receives from F.
	strict bool
}

// committed is a transaction according to the commit timestamps: its id and its time.
type committed struct{ xid, at int64 }

func (b Books) open(ctx context.Context, g Gap) (*books, error) {
	out := &books{Books: b, node: g.Source}
	for id, node := range db.Writers(g.Authors) {
		if node == g.Origin {
			out.originIDs = append(out.originIDs, id)
		}
	}
	got, err := db.AskAll(ctx, b.Conn, db.Configuring(b.Conn, append(db.TextSettings(), db.Set("jit", "off"))),
		db.Statement{SQL: lifeSQL, Params: [][]byte{[]byte(g.SourceOrigin)}}, b.showsAll(g))
	if err != nil {
		return nil, out.wrap(err)
	}
	life, all := got[1], got[2]
	if len(life) == 0 {
		return nil, out.wrap(fmt.Errorf("there is no origin %s", g.SourceOrigin))
	}
	var id int64
	if err := db.Numbers(life[0], &id, &out.next, &out.life); err != nil {
		return nil, out.wrap(err)
	}
	out.originIDs, out.strict = append(out.originIDs, uint32(id)), db.IsTrue(all[0][0]) //nolint:gosec // an oid
	return out, nil
}

func (b *books) wrap(err error) error { return fmt.Errorf("commit timestamps of %s: %w", b.node, err) }

// lifeSQL selects an origin's id, the next transaction id, and how many ids ago the
// origin was created. If that row was frozen long ago, its xmin may seem to be in the
// future.
const lifeSQL = `SELECT o.roident, s.next, CASE WHEN age(o.xmin) > 0 THEN age(o.xmin) ELSE 2147483647 END
FROM pg_catalog.pg_replication_origin o,
	(SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::text::bigint AS next) s
WHERE o.roname = $1`

// showsAll selects whether the log shows all that S has of F: then a transaction that it
// does not show is missing. An engine with a queue of its own has transactions that
// cannot be checked.
func (b Books) showsAll(g Gap) db.Statement {
	if len(b.Publications) == 0 || g.Queue.Name != "" {
		return db.Statement{SQL: "SELECT false"}
	}
	schemas, names := make([]string, len(b.Received)), make([]string, len(b.Received))
	for i, t := range b.Received {
		schemas[i], names[i] = t.Schema, t.Name
	}
	return db.Statement{
		SQL: `SELECT NOT EXISTS (SELECT * FROM unnest($1::text[], $2::text[])
EXCEPT SELECT t.schemaname::text, t.tablename::text FROM pg_catalog.pg_publication_tables t
	WHERE t.pubname = ANY ($3::text[]) AND t.rowfilter IS NULL)`,
		Params: [][]byte{db.TextArray(schemas), db.TextArray(names), db.TextArray(b.Publications)},
	}
}

// pageSQL selects, from ranges of transaction ids, F's commits later than a time; those
// with the same time are one row. A row without an id means that there is a commit that
// is not later. Reading the origin costs three times as much as reading the time.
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

// page returns the commits of F in the ranges that are later than a time, and whether
// there are older ones.
func (b *books) page(ctx context.Context, ranges []xidRange, since int64) (newer []committed, older bool, err error) {
	if len(ranges) == 0 {
		return nil, false, nil
	}
	from, to := make([]string, len(ranges)), make([]string, len(ranges))
	for i, r := range ranges {
		from[i], to[i] = strconv.FormatInt(r.from, 10), strconv.FormatInt(r.to, 10)
	}
	got, err := db.Query(ctx, b.Conn, fmt.Sprintf(pageSQL, db.OidList(b.originIDs)), db.TextArray(from), db.TextArray(to), []byte(db.Timestamp(max(since, sureMicros))))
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

// before returns F's commits later than since that began before the transaction and are
// not in the set, newest first. It searches back to a commit that is not later, at most
// limit ids.
func (b *books) before(ctx context.Context, xid int64, seen xidSet, since, limit int64) (out []committed, err error) {
	end := max(b.next-b.life, xid-limit, 3)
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

// hidden returns F's commits between two transactions that are not in the set.
func (b *books) hidden(ctx context.Context, from, to int64, seen xidSet) (out []committed, err error) {
	for ; from <= to; from += pageXids {
		newer, _, err := b.page(ctx, seen.absent(from, min(from+pageXids-1, to)), sureMicros)
		if err != nil {
			return nil, err
		}
		out = append(out, newer...)
	}
	return out, nil
}

// full returns the transaction id with its epoch: the newest with these 32 bits.
func (b *books) full(xid uint32) int64 {
	return b.next - int64(uint32(b.next)-xid) //nolint:gosec // ids have 32 bits
}

// keptXidsSQL selects transactions of the apply worker itself, which are not F's. It
// writes under F's origin that a table has been copied, and, once after that, that it
// receives prepared transactions. Their time is that of the last transaction applied or,
// if there is none, of the worker's clock. A row without an LSN is no such note: F's own
// CREATE TABLE has made it.
const keptXidsSQL = `WITH s AS (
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

// fromRecovery reports whether S may have received the transactions by a recovery, which
// ends with a commit at a time that Reach invents. In a recovery a transaction that lost
// to newer rows is committed without a change.
func (b *books) fromRecovery(ctx context.Context, of []committed) (bool, error) {
	got, err := db.Query(ctx, b.Conn, `SELECT EXISTS (SELECT FROM pg_catalog.generate_series($1::bigint, $2::bigint - 1) AS g
WHERE CASE WHEN g % 4294967296 >= 3 THEN pg_catalog.pg_xact_commit_timestamp((g % 4294967296)::text::xid) < '2010-01-01 00:00+00' END)`,
		strconv.AppendInt(nil, slices.MinFunc(of, func(x, y committed) int { return int(x.xid - y.xid) }).xid, 10), strconv.AppendInt(nil, b.next, 10))
	if err != nil {
		return false, b.wrap(err)
	}
	return db.IsTrue(got[0][0]), nil
}

// wroteRows reports whether a table of S has rows last written by one of the
// transactions.
func (b *books) wroteRows(ctx context.Context, tables []topology.TableName, of []committed) (bool, error) {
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
