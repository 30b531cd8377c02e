package engine

import (
	"context"
	"slices"
	"time"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// Parting says when the histories of a node and of the others parted, by their commit
// timestamps: the node was promoted, or restored, without its last transactions, or its
// slots are gone.
type Parting struct {
	// Lacks is the time of the first transaction that others have and the node lacks, zero if it
	// has all. Before that it has had every row, so it has deleted the ones that are missing.
	// Wrote is the time of the node's first own transaction since then, zero if there is none:
	// the others have had every row that it wrote before.
	Lacks, Wrote time.Time
	// Alone is the time of the node's first own transaction after the last that others have, whatever was committed at
	// once with that one.
	Alone time.Time
	// Sent are the times since Wrote of the node's transactions that others have had all the same:
	// what is committed at once may have its times in another order. They are sorted.
	Sent []time.Time
	// LacksUnknown and WroteUnknown are set if commit timestamps do not reach back that far.
	LacksUnknown, WroteUnknown bool
}

// repairsOf begins a subquery for the origin under which an author's rows are repaired. They keep their times.
const repairsOf = `(SELECT roident FROM pg_replication_origin WHERE roname = 'healer:repair:' || `

// appliedAtSQL selects when the transactions were committed that a node has applied under an
// origin, or was given as rows of node $3, among its newest five million.
// It leaves out the times that recoveries invent, and
// the apply worker's own notes about tables (pg_subscription_rel; a recorded CREATE TABLE
// writes a row without an LSN there). All are there if the origin is younger than the oldest of these transactions.
const appliedAtSQL = `SELECT jsonb_build_object('times', (
		SELECT coalesce(jsonb_agg(DISTINCT (extract(epoch FROM c.timestamp) * 1000000)::bigint), '[]')` + stamps + `
		AND c.roident IN ((SELECT roident FROM pg_replication_origin WHERE roname = $1), $2::bigint::oid, ` + repairsOf + `$3)) AND c.timestamp > '2010-01-01 00:00+00'
		AND x % 4294967296 NOT IN (SELECT xmin::text::bigint FROM pg_subscription_rel WHERE srsublsn IS NOT NULL)
	), 'all', coalesce((SELECT age(o.xmin) > 0 AND s.first <= s.next - age(o.xmin)
		FROM ` + stamped + ` s, pg_replication_origin o WHERE o.roname = $1), false))`

// applied are the times of the transactions that a node has applied of another; All is set if there
// were no earlier ones.
type applied struct {
	Times []int64
	All   bool
}

// since leaves out the times before that one, if there is one: nothing is unknown then.
func (a *applied) since(equal int64) {
	if equal != 0 {
		a.All = true
		a.Times = slices.DeleteFunc(a.Times, func(at int64) bool { return at < equal })
	}
}

// lacksSQL compares such times with the commits of a node: those under an origin, or its own
// without one. It returns the first that the node lacks, and the first that it has.
const lacksSQL = `WITH mine AS MATERIALIZED (
		SELECT DISTINCT (extract(epoch FROM c.timestamp) * 1000000)::bigint AS at` + stamps + `
		AND c.roident IN (CASE WHEN $2 = '' THEN 0::oid ELSE (SELECT roident FROM pg_replication_origin WHERE roname = $2) END, $3::bigint::oid, ` + repairsOf + `$4)))
	SELECT jsonb_build_object('lacks', coalesce(min(t.at) FILTER (WHERE mine.at IS NULL), 0), 'has', coalesce(min(t.at) FILTER (WHERE mine.at IS NOT NULL), 0))
	FROM unnest($1::bigint[]) AS t(at) LEFT JOIN mine ON mine.at = t.at`

// wroteSQL selects a node's first own commit that is not among the times, of those after the last
// that is. Later is what has a greater id or a later time: a transaction may end long after others
// that began after it, and a clock may be behind. What is committed at once may have its times in
// another order, so the second before counts as well. The transaction of the history mark has written no row.
const wroteSQL = `WITH mine AS MATERIALIZED (
		SELECT x, (extract(epoch FROM c.timestamp) * 1000000)::bigint AS at` + stamps + ` AND c.roident = 0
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

// MarkEqual marks on a node that it had the same rows as all others at a time, and that whatever was committed
// since is replicated. It replaces an older mark. The mark is on that node alone: if the node is restored or
// promoted without it, what it says does not hold.
func (e *Engine) MarkEqual(ctx context.Context, node string, since time.Time) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, mark.EqualsOf(s.Database(), node))
		if err != nil {
			return err
		}
		for _, old := range have {
			if err := postgres.DropMark(ctx, tx, old); err != nil {
				return err
			}
		}
		return postgres.CreateMark(ctx, tx, mark.Equal(s.Database(), node, since))
	})
}

// EqualSince returns the time of the node's mark, in microseconds; 0 if it has none.
func (e *Engine) EqualSince(ctx context.Context, n topology.NodeState) (last int64, err error) {
	marks, err := e.Marks(ctx, n.Name)
	for _, m := range marks {
		if of, since, ok := mark.ParseEqual(n.Database, m.Name); ok && of == n.Name {
			last = max(last, since.UnixMicro())
		}
	}
	return last, err
}

// Parted compares what a node has committed with what the others, which have each other's
// transactions, have applied. Nobody may apply anything of the node, nor the node of others.
//
// A transaction is looked for where a third node has applied it: its author may have others that
// are not replicated. So with two nodes it is unknown what the node lacks of the other.
//
// What was committed before the node was last taken back does not count: it got those changes as rows.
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
			// If nothing older is shared, what is missing may be older than what was read.
			known = known && (got.All || has != 0 && has == earliest(has, first))
			if lacks = earliest(lacks, first); sub.Provider == node {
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
		// What it committed before a transaction that others have was sent too, or wrote no replicated row.
		own.Alone = max(own.Alone, tail)
	}
	p := Parting{Wrote: moment(own.Wrote), Alone: moment(own.Alone), LacksUnknown: !known, WroteUnknown: !known && !own.Shared}
	if known {
		p.Lacks = moment(lacks)
	}
	slices.Sort(sent)
	for _, at := range slices.Compact(sent) {
		if own.Wrote != 0 && at >= own.Wrote {
			p.Sent = append(p.Sent, moment(at))
		}
	}
	return p, nil
}

// appliedAt reads what a node has of a subscription's provider. If that is the returned node, it includes the
// rows that an earlier readmission has brought: a backup may be older than that.
func (e *Engine) appliedAt(ctx context.Context, node string, sub topology.Subscription, returned string) (got applied, err error) {
	if sub.Provider != returned {
		returned = ""
	}
	err = e.slow(ctx, node, &got, appliedAtSQL, sub.Origin, writer(sub), returned)
	got.All = got.All || sub.Progress == 0
	return got, err
}

// earliest returns the earlier of two times, of which 0 is none.
func earliest(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// lacks returns the first of the times at which the node has no transaction of the subscription,
// or no own one if it has no origin, and the first at which it has one.
func (e *Engine) lacks(ctx context.Context, node string, of topology.Subscription, times []int64) (first, has int64, err error) {
	var got struct{ Lacks, Has int64 }
	err = e.slow(ctx, node, &got, lacksSQL, times, of.Origin, writer(of), node)
	return got.Lacks, got.Has, err
}

// committingSQL selects when the oldest transaction began that may still write.
const committingSQL = `SELECT to_jsonb((extract(epoch FROM least(clock_timestamp(), min(xact_start))) * 1000000)::bigint)
	FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND pid <> pg_backend_pid()`

// Committed returns a time before which all of the node's own transactions have been committed and
// can be seen: one that still runs, or waits for a standby, gets a later commit timestamp.
func (e *Engine) Committed(ctx context.Context, node string) (time.Time, error) {
	return with(e, node, func(s *postgres.Server) (time.Time, error) {
		var micros int64
		err := s.JSON(ctx, &micros, committingSQL)
		return moment(micros), err
	})
}
