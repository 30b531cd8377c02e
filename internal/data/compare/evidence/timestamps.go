package evidence

import (
	"context"
	"fmt"
	"math"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// The operations that store a row without being a real write to it. The catalogs do not list these transactions, but each
// leaves a catalog row whose xmin is that transaction or, after further DDL, a later one.
const (
	// A rewrite gives the table and all its indexes new files, so even the oldest of their pg_class rows is no older than the
	// rewrite. A table whose relfilenode still equals its OID was never rewritten. pg_repack swaps the files after it
	// has copied the rows, so the same holds for it, except that it skips invalid indexes.
	rewrite = iota
	// pg_restore builds the indexes after it has loaded the rows.
	restore
	// Rows that are older than the table's subscriptions were loaded beforehand, or came with the initial copy.
	load
)

// floorsSQL selects that catalog row for each kind of operation and each of the tables $1. A transaction ID that seems to lie
// in the future has wrapped around, and is older than all others.
const floorsSQL = `SELECT DISTINCT ON (c.oid, f.kind) c.oid, f.kind, f.x,
	coalesce((extract(epoch FROM pg_xact_commit_timestamp(f.x)) * 1000000 - 946684800000000)::bigint, 0)
FROM pg_class c, LATERAL (
	SELECT 0, o.xmin FROM pg_class o
	WHERE c.relfilenode <> c.oid
		AND o.oid = ANY (c.oid || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid AND indisvalid))
	UNION ALL SELECT 1, xmin FROM pg_index WHERE indrelid = c.oid
	UNION ALL SELECT 2, xmin FROM pg_subscription_rel WHERE srrelid IN (c.oid, pg_partition_root(c.oid)::oid)
) AS f(kind, x)
WHERE c.oid = ANY ($1::oid[])
ORDER BY c.oid, f.kind, age(f.x) < 0 DESC, age(f.x) DESC`

// serverSQL selects three things: the next transaction ID; whether an extension or Healer's DDL journal may run DDL under
// another node's replication origin; and, if $1 is true, the time of an early local commit that still has its timestamp. For
// the last, it samples the newest transaction IDs one by one, and older ones in steps of 2%.
const serverSQL = `SELECT s.next, EXISTS (SELECT FROM pg_extension WHERE extname IN ('spock', 'pglogical')
	UNION ALL SELECT FROM pg_namespace WHERE nspname = 'healer_ddl')::int, coalesce((
	SELECT (extract(epoch FROM min(c.timestamp)) * 1000000 - 946684800000000)::bigint
	FROM (SELECT s.next - back AS id FROM generate_series(1, 1085) g, unnest(ARRAY[g, (1.02::float8 ^ g)::bigint]) back WHERE $1) x,
		pg_xact_commit_timestamp_origin(greatest(x.id % 4294967296, 2)::text::xid) c
	WHERE c.roident = 0), 0)
FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next) s`

// upsertsSQL selects whether pglogical or Spock replicates to the database; see conflict.Version.Upserts.
const upsertsSQL = `SELECT EXISTS (SELECT FROM pg_extension WHERE extname IN ('spock', 'pglogical'))
	AND NOT EXISTS (SELECT FROM pg_subscription_rel)`

// floor is a transaction up to which rows may have been stored by a rewrite, restore or load instead of a real write.
type floor struct{ kind, xid, at int64 }

// catalogs holds what a node's catalogs show about the reliability of its commit timestamps.
type catalogs struct {
	node   string
	floors map[uint32][]floor
	// next is the next transaction ID, with its epoch. first is the time of an early commit, or 0 if none is known.
	// Transactions without a timestamp are older than all that have one, so they committed before first.
	next, first int64
	remoteDDL   bool
	upserts     bool
	sequences   []sequence
}

// CheckTimestamps uses the catalogs to set the Dating of versions whose stamps are raw commit timestamps. It also sets the
// Sequence from which their keys came. columns and keys describe the keys of the rows, and are nil for a table without a key.
func (n Node) CheckTimestamps(ctx context.Context, columns []schema.KeyColumn, keys []keyset.Key, versions []*conflict.Version) error {
	present := slices.DeleteFunc(slices.Clone(versions), func(v *conflict.Version) bool { return !v.Present })
	if len(present) == 0 {
		return nil
	}
	c, err := n.readCatalogs(ctx, present)
	if err != nil {
		return fmt.Errorf("cannot check the commit timestamps of %s: %w", n.Name, err)
	}
	for i, v := range versions {
		if !v.Present {
			continue
		}
		c.checkTimestamp(v)
		v.Upserts = c.upserts
		if columns != nil {
			noteSequence(c.sequences, columns, keys[i], v)
		}
	}
	return nil
}

func (n Node) readCatalogs(ctx context.Context, versions []*conflict.Version) (c catalogs, err error) {
	c = catalogs{node: n.Name, floors: map[uint32][]floor{}}
	var relations []uint32
	timeless := false
	for _, v := range versions {
		relations, timeless = append(relations, v.Tuple.Relation), timeless || v.Stamp.At == keyset.Unknown
	}
	slices.Sort(relations)
	tables := [][]byte{[]byte("{" + db.OidList(slices.Compact(relations)) + "}")}
	got, err := db.AskAll(ctx, n.Conn,
		db.Statement{SQL: floorsSQL, Params: tables},
		db.Statement{SQL: serverSQL, Params: [][]byte{fmt.Append(nil, timeless)}},
		db.Statement{SQL: sequencesSQL, Params: tables},
		db.Statement{SQL: upsertsSQL})
	if err == nil {
		c.upserts = db.IsTrue(got[3][0][0])
		c.sequences, err = parseSequences(got[2])
	}
	if err != nil {
		return c, err
	}
	for _, row := range got[0] {
		var relation int64
		var f floor
		if err := db.Numbers(row, &relation, &f.kind, &f.xid, &f.at); err != nil {
			return c, err
		}
		c.floors[uint32(relation)] = append(c.floors[uint32(relation)], f) //nolint:gosec // an oid
	}
	var extension int64
	err = db.Numbers(got[1][0], &c.next, &extension, &c.first)
	c.remoteDDL = extension != 0
	return c, err
}

func (c catalogs) checkTimestamp(v *conflict.Version) {
	floors := c.floors[v.Tuple.Relation]
	last := slices.IndexFunc(floors, func(f floor) bool { return f.kind == rewrite })
	if last >= 0 {
		v.Migrated = floors[last].at
	}
	if v.Stamp.At == keyset.Unknown {
		v.Dating = conflict.AtLatest
		if c.first != 0 {
			v.Stamp.At = c.first
		}
		return
	}
	if v.Stamp.Author == db.Deployment {
		v.Dating, v.Stamp.Author = conflict.AtLatest, ""
		return
	}
	// A frozen row keeps its xmin, and SQL does not show that it is frozen. After wraparound, any row's timestamp may
	// therefore belong to an unrelated transaction.
	if c.next > math.MaxUint32 {
		v.Dating, v.Wrapped = conflict.Unconfirmed, true
	}
	local := v.Stamp.Author == c.node || v.Stamp.Author == ""
	rewritten := last >= 0
	for _, f := range floors {
		// DDL that committed after a rewrite may have got its transaction ID before it, so for rewrites compare the times too.
		switch below := c.age(int64(v.Tuple.XID)) >= c.age(f.xid) || f.kind == rewrite && local && v.Stamp.At <= f.at; {
		case !below:
		case f.kind == restore && rewritten && f.xid == int64(v.Tuple.XID): // ALTER COLUMN TYPE has rebuilt the column's index
		case f.kind == rewrite && c.remoteDDL:
			// The rewrite may have the same stamp on all nodes, and have arrived after later writes.
			v.Dating = conflict.AtLatest
			if !local {
				v.RewrittenAt, v.Stamp.At = v.Stamp.At, keyset.Unknown
			}
			return
		case local || f.kind == load:
			v.Dating, v.Wrapped, v.Loaded = conflict.Unconfirmed, false, v.Loaded || local && f.kind != rewrite
		}
	}
}

// age returns how many transaction IDs have been assigned since xid.
func (c catalogs) age(xid int64) int64 { return (c.next - xid) & math.MaxUint32 }
