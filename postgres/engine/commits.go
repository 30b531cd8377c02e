package engine

import (
	"context"
	"encoding/binary"
	"strings"

	"healer/topology"
)

// Commit is a transaction for which a server has a commit timestamp. Author and At are the same on every node that has applied
// it. A transaction that changed no row when it was applied leaves no timestamp.
type Commit struct {
	XID uint64
	// At is in microseconds since 1970.
	At int64
	// Author is the node that first committed it; empty if its replication origin belongs to no node.
	Author string
	// Repair is set if Healer has only copied rows of that transaction, and possibly not all of them.
	Repair bool
}

// Commits are a server's newest transactions, in the order of their ids.
type Commits struct {
	List []Commit
	// Next is the first transaction id that was not examined. Exhausted is set if no older timestamps can be read.
	Next      uint64
	Exhausted bool
	// Made maps the names of replication origins and marks (Healer's records, stored as replication origins) to the transactions
	// that created them, if these are in the examined range.
	Made map[string]uint64
	// Marking are the server's own transactions that List omits because they have created a mark. They change no row, but
	// Spock's subscribers may have their timestamps.
	Marking []Commit
}

// commitsSQL returns the commits among the newest $1 transaction ids, packed into a bytea. It omits the artificial
// timestamps that recoveries write, and transactions that only created a mark or updated pg_subscription_rel. The id of the
// transaction that created a replication origin is not computed with age(), because while clients are writing, age() counts
// from a later id than the snapshot's.
const commitsSQL = `SELECT s.next, s.first >= s.next - $1::bigint,
	(SELECT string_agg(int8send(x) || timestamptz_send(c.timestamp) || oidsend(c.roident), '' ORDER BY x)
		FROM generate_series(greatest(s.first, s.next - $1), s.next - 1) x, LATERAL pg_xact_commit_timestamp_origin((x % 4294967296)::text::xid) c
		WHERE x % 4294967296 >= 3 AND c.timestamp > '2010-01-01 00:00+00' AND x % 4294967296 NOT IN (
			SELECT xmin::text::bigint FROM pg_subscription_rel UNION SELECT xmin::text::bigint FROM pg_replication_origin WHERE roname LIKE 'healer:%')),
	(SELECT coalesce(jsonb_agg(jsonb_build_object('id', o.roident::bigint, 'name', o.roname,
		'made', CASE WHEN age(o.xmin) > 0 AND made.id >= greatest(s.first, s.next - $1) AND pg_xact_commit_timestamp(o.xmin) IS NOT NULL
			THEN made.id END,
		'marked', CASE WHEN o.roname LIKE 'healer:%' AND c.roident = 0 THEN (extract(epoch FROM c.timestamp) * 1000000)::bigint END)), '[]')
		FROM pg_replication_origin o, LATERAL (SELECT s.next - (s.next - o.xmin::text::bigint) % 4294967296) made(id),
			LATERAL pg_xact_commit_timestamp_origin(o.xmin) c)
	FROM ` + stampedRangeSQL + ` s`

const (
	// packedCommit is the size in bytes of one commit in the result of commitsSQL.
	packedCommit = 20
	// year2000 is PostgreSQL's timestamp epoch, in microseconds since 1970.
	year2000 = 946_684_800_000_000
)

// Commits reads the commit timestamps of the given number of a node's newest transaction ids, at most five million.
func (e *Engine) Commits(ctx context.Context, n topology.NodeState, newest int64) (Commits, error) {
	s, err := e.server(n.Name)
	if err != nil {
		return Commits{}, err
	}
	out := Commits{Made: map[string]uint64{}}
	var packed []byte
	var origins []struct {
		ID   uint32
		Name string
		Made uint64
		// Marked is the commit timestamp, if the server itself has created this as a mark.
		Marked int64
	}
	if err := s.Slow(ctx, commitsSQL, []any{newest}, &out.Next, &out.Exhausted, &packed, &origins); err != nil {
		return Commits{}, err
	}
	by, authors := map[uint32]Commit{0: {Author: n.Name}}, n.Authors()
	for _, o := range origins {
		author, repair := strings.CutPrefix(o.Name, "healer:repair:")
		if !repair {
			author = authors[o.Name]
		}
		by[o.ID], out.Made[o.Name] = Commit{Author: author, Repair: repair}, o.Made
		if o.Made != 0 && o.Marked != 0 {
			out.Marking = append(out.Marking, Commit{XID: o.Made, At: o.Marked, Author: n.Name})
		}
	}
	for _, sub := range n.Subscriptions {
		if sub.Writer != 0 {
			by[sub.Writer] = Commit{Author: sub.Provider}
		}
	}
	out.List = make([]Commit, 0, len(packed)/packedCommit)
	for ; len(packed) >= packedCommit; packed = packed[packedCommit:] {
		c := by[binary.BigEndian.Uint32(packed[16:])]
		c.XID, c.At = binary.BigEndian.Uint64(packed), int64(binary.BigEndian.Uint64(packed[8:]))+year2000 //nolint:gosec // it was signed
		out.List = append(out.List, c)
	}
	return out, nil
}
