package engine

import (
	"context"
	"slices"
	"time"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// Parting says, by commit timestamps, when a node's history diverged from that of the other nodes. That happens when the node
// is promoted or restored without its last transactions, or loses its slots.
type Parting struct {
	// Lacks is the time of the first transaction that the others have and the node lacks; zero if it has all. The node has
	// received every older row, so if one of these is missing, the node has deleted it. Wrote is the time of the node's first
	// local transaction after the divergence; zero if there is none. The others have received every row that it wrote before.
	Lacks, Wrote time.Time
	// Alone is the time of the node's first local transaction after the last one that the others have. Unlike Wrote, it ignores
	// transactions that committed concurrently with that last one.
	Alone time.Time
	// Sent lists, sorted, the times at or after Wrote of the node's transactions that the others did receive. These exist
	// because concurrent commits can have their timestamps out of order.
	Sent []time.Time
	// LacksUnknown and WroteUnknown are set if commit timestamps do not reach back that far.
	LacksUnknown, WroteUnknown bool
}

// repairsOf starts a subquery for the replication origin under which a node's rows are repaired. Repaired rows keep
// their commit timestamps.
const repairsOf = `(SELECT roident FROM pg_replication_origin WHERE roname = 'healer:repair:' || `

// appliedAtSQL selects the commit timestamps of the transactions that this server has received from one peer: those applied
// under the subscription's replication origin ($1, or the id $2), and repairs that copied rows written by node $3. It examines
// only the newest five million transaction ids. The list is complete ("all") if origin $1 was created within that range.
//
// It omits two kinds of transactions that the peer never committed:
//   - The empty ones by which a recovery advances the origin's progress. Their timestamp encodes an LSN, and is before 2010.
//   - The apply worker's own updates of pg_subscription_rel. A row there without srsublsn is different: it comes from a
//     replicated CREATE TABLE, so its transaction is listed.
const appliedAtSQL = `SELECT jsonb_build_object('times', (
		SELECT coalesce(jsonb_agg(DISTINCT (extract(epoch FROM c.timestamp) * 1000000)::bigint), '[]')` + stampsSQL + `
		AND c.roident IN ((SELECT roident FROM pg_replication_origin WHERE roname = $1), $2::bigint::oid, ` + repairsOf + `$3)) AND c.timestamp > '2010-01-01 00:00+00'
		AND x % 4294967296 NOT IN (SELECT xmin::text::bigint FROM pg_subscription_rel WHERE srsublsn IS NOT NULL)
	), 'all', coalesce((SELECT age(o.xmin) > 0 AND s.first <= s.next - age(o.xmin)
		FROM ` + stampedRangeSQL + ` s, pg_replication_origin o WHERE o.roname = $1), false))`

// applied holds the commit timestamps of the transactions that one node has applied from another. All is set if
// there are no earlier ones.
type applied struct {
	Times []int64
	All   bool
}

// since drops the times before equal, unless that is 0. The list then counts as complete, because the nodes
// were equal at that time.
func (a *applied) since(equal int64) {
	if equal != 0 {
		a.All = true
		a.Times = slices.DeleteFunc(a.Times, func(at int64) bool { return at < equal })
	}
}

// lacksSQL looks for the times $1 among a node's commits under the replication origin $2, or among its local commits if $2 is
// empty. It returns the earliest time that the node lacks, and the earliest that it has.
const lacksSQL = `WITH mine AS MATERIALIZED (
		SELECT DISTINCT (extract(epoch FROM c.timestamp) * 1000000)::bigint AS at` + stampsSQL + `
		AND c.roident IN (CASE WHEN $2 = '' THEN 0::oid ELSE (SELECT roident FROM pg_replication_origin WHERE roname = $2) END, $3::bigint::oid, ` + repairsOf + `$4)))
	SELECT jsonb_build_object('lacks', coalesce(min(t.at) FILTER (WHERE mine.at IS NULL), 0), 'has', coalesce(min(t.at) FILTER (WHERE mine.at IS NOT NULL), 0))
	FROM unnest($1::bigint[]) AS t(at) LEFT JOIN mine ON mine.at = t.at`

// wroteSQL selects a node's first local commit that is not among the sent times $1 and comes after the last one that is. "After"
// means a higher transaction id or a later timestamp, because a transaction may commit long after others that began later, and a
// clock may be behind. Concurrent commits can have their timestamps out of order, so the preceding second counts too. The
// transaction that recorded the start of the node's retained WAL (the history mark) is ignored, because it wrote no row.
const wroteSQL = `WITH mine AS MATERIALIZED (
		SELECT x, (extract(epoch FROM c.timestamp) * 1000000)::bigint AS at` + stampsSQL + ` AND c.roident = 0
		AND (extract(epoch FROM c.timestamp) * 1000000)::bigint >= $2
		AND x % 4294967296 NOT IN (SELECT xmin::text::bigint FROM pg_replication_origin WHERE roname LIKE 'healer:history:%')
	), sent AS MATERIALIZED (
		SELECT DISTINCT t.at FROM unnest($1::bigint[]) AS t(at)
	), last AS (
		SELECT max(x) AS x, max(at) AS at FROM mine JOIN sent USING (at)
	)
	SELECT jsonb_build_object('shared', bool_or(last.x IS NOT NULL), 'wrote', coalesce(min(mine.at) FILTER (
		WHERE sent.at IS NULL AND (last.x IS NULL OR mine.x > last.x OR mine.at > last.at - 1000000)), 0),
		'alone', coalesce(min(mine.at) FILTER (WHERE sent.at IS NULL AND (last.x IS NULL OR mine.at > last.at)), 0))
	FROM last LEFT JOIN mine ON true LEFT JOIN sent ON sent.at = mine.at`

// MarkEqual records on a node that it had the same rows as all others at the given time, and that all later commits are
// replicated. It replaces an older record. The record is stored only on that node, because what it says is not true of a backup
// or standby that lacks it.
func (e *Engine) MarkEqual(ctx context.Context, node string, since time.Time) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	name := mark.Equal(s.Database(), node, since)
	return setMarks(ctx, s, mark.EqualsOf(s.Database(), node), name)
}

// EqualSince returns the time that MarkEqual has recorded on the node, in microseconds since 1970; 0 if it has none.
func (e *Engine) EqualSince(ctx context.Context, n topology.NodeState) (last int64, err error) {
	marks, err := e.Marks(ctx, n.Name)
	for _, m := range marks {
		if of, since, ok := mark.ParseEqual(n.Database, m.Name); ok && of == n.Name {
			last = max(last, since.UnixMicro())
		}
	}
	return last, err
}

// Parted finds the divergence by comparing a node's commits with what the other nodes have applied. The others must have each
// other's transactions, and replication between the node and the others must be stopped in both directions.
//
// Transactions are looked up on a third node that has applied them, because their origin may also have commits that are not
// replicated. So with only two nodes, it is unknown what the node lacks of the other's transactions.
//
// Commits from before the node was last readmitted or rebuilt do not count, because it received those changes as rows.
//
// Deprecated: times alone do not show which side has changed a row. Use Commits.
func (e *Engine) Parted(ctx context.Context, obs topology.Observation, node string) (Parting, error) {
	self, _ := obs.Node(node)
	equal, err := e.EqualSince(ctx, self)
	if err != nil {
		return Parting{}, err
	}
	var lacks, tail int64
	known, sent := true, []int64{}
	authors := map[string]bool{}
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if n.Name == node || sub.Provider == "" {
				continue
			}
			authors[sub.Provider] = true
			got, err := e.appliedAt(ctx, n.Name, sub, node)
			if err != nil {
				return Parting{}, err
			}
			got.since(equal)
			if sub.Provider == node {
				sent = append(sent, got.Times...)
			}
			of, reads := self.From(sub.Provider)
			if !reads && sub.Provider != node {
				known = false
				continue
			}
			first, has, err := e.lacks(ctx, node, of, got.Times)
			if err != nil {
				return Parting{}, err
			}
			// Unless an older transaction is shared, the first missing one may be older than the examined range.
			known = known && (got.All || has != 0 && has == earliest(has, first))
			lacks = earliest(lacks, first)
			if sub.Provider == node {
				tail = earliest(tail, first)
			}
		}
	}
	for _, n := range obs.Nodes {
		known = known && authors[n.Name]
	}
	var own struct {
		Shared       bool
		Wrote, Alone int64
	}
	if err := e.slow(ctx, node, &own, wroteSQL, sent, equal); err != nil {
		return Parting{}, err
	}
	if own.Alone != 0 {
		// Whatever it committed before a transaction that the others have was either sent too, or wrote no replicated row.
		own.Alone = max(own.Alone, tail)
	}
	p := Parting{Wrote: fromMicros(own.Wrote), Alone: fromMicros(own.Alone), LacksUnknown: !known, WroteUnknown: !known && !own.Shared}
	if known {
		p.Lacks = fromMicros(lacks)
	}
	slices.Sort(sent)
	for _, at := range slices.Compact(sent) {
		if own.Wrote != 0 && at >= own.Wrote {
			p.Sent = append(p.Sent, fromMicros(at))
		}
	}
	return p, nil
}

// appliedAt reads the commit timestamps that a node has applied from a subscription's provider. If the provider is the returned
// node, it includes rows copied by an earlier readmission, because the restored backup may be older than that.
func (e *Engine) appliedAt(ctx context.Context, node string, sub topology.Subscription, returned string) (got applied, err error) {
	if sub.Provider != returned {
		returned = ""
	}
	err = e.slow(ctx, node, &got, appliedAtSQL, sub.Origin, writer(sub), returned)
	got.All = got.All || sub.Progress == 0
	return got, err
}

// earliest returns the earlier of two times, ignoring a time of 0.
func earliest(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// lacks returns the earliest of the times for which the node has no transaction from the subscription, and the earliest for
// which it has one. If the subscription has no Origin, it looks at the node's local transactions instead.
func (e *Engine) lacks(ctx context.Context, node string, of topology.Subscription, times []int64) (first, has int64, err error) {
	var got struct{ Lacks, Has int64 }
	err = e.slow(ctx, node, &got, lacksSQL, times, of.Origin, writer(of), node)
	return got.Lacks, got.Has, err
}

// committingSQL selects the start time of the oldest open transaction that has written, or the current time if there is none.
const committingSQL = `SELECT to_jsonb((extract(epoch FROM least(clock_timestamp(), min(xact_start))) * 1000000)::bigint)
	FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND pid <> pg_backend_pid()`

// Committed returns a time such that all of the node's local transactions with an earlier commit timestamp are already visible.
// A transaction that is still running, or waiting for a standby, has a later timestamp.
func (e *Engine) Committed(ctx context.Context, node string) (time.Time, error) {
	return withServer(e, node, func(s *postgres.Server) (time.Time, error) {
		var micros int64
		err := s.JSON(ctx, &micros, committingSQL)
		return fromMicros(micros), err
	})
}
