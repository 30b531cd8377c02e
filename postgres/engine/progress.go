package engine

import (
	"context"
	"strconv"
	"time"

	"healer/postgres"
	"healer/topology"
)

// FlushedLSN returns the LSN up to which the node has flushed its WAL.
func (e *Engine) FlushedLSN(ctx context.Context, node string) (topology.LSN, error) {
	return withServer(e, node, func(s *postgres.Server) (topology.LSN, error) { return s.FlushedLSN(ctx) })
}

// Flush makes the node flush all it has written and applied, and returns a flushed
// position after that.
func (e *Engine) Flush(ctx context.Context, node string) (topology.LSN, error) {
	return withServer(e, node, func(s *postgres.Server) (topology.LSN, error) { return s.Flush(ctx) })
}

// Progress returns what the node has applied of the origin with that name; with flush,
// what is also on its disk.
func (e *Engine) Progress(ctx context.Context, node, origin string, flush bool) (topology.LSN, error) {
	return withServer(e, node, func(s *postgres.Server) (topology.LSN, error) {
		t, err := e.dialectOf(ctx, s)
		if err != nil {
			return 0, err
		}
		return t.progress(ctx, s, origin, flush)
	})
}

// ProgressAll returns the node's flushed progress for each provider. For an engine whose progress starts at the slot's position
// (see Dialect.Primed), it returns the LSN that the node has confirmed to the provider if that is higher. Subscriptions with an
// unknown provider are omitted.
func (e *Engine) ProgressAll(ctx context.Context, node string) (map[string]topology.LSN, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, err
	}
	subs, err := e.subscriptions(ctx, s)
	if err != nil {
		return nil, err
	}
	e.providers.await(ctx, node, subs)
	all := make(map[string]topology.LSN)
	for _, sub := range subs {
		provider := e.providers.of(node, sub)
		if provider == "" {
			continue
		}
		all[provider], err = t.progress(ctx, s, sub.Origin, true)
		if err != nil {
			return nil, err
		}
		if t.Primed() {
			all[provider] = max(all[provider], e.confirmed(node, provider, all[provider]))
		}
	}
	return all, nil
}

// confirmation holds the LSN that a node has confirmed to a provider as flushed, and the node's progress when it was last read.
type confirmation struct{ lsn, progress topology.LSN }

// recordConfirmed records the confirmed_flush_lsn of a provider's slots. These values remain valid whatever
// happens to the provider.
func (e *Engine) recordConfirmed(provider string, slots []topology.Slot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range slots {
		if s.Kind == topology.SlotMesh {
			c := e.confirmations[[2]string{s.To, provider}]
			c.lsn = max(c.lsn, s.Confirmed)
			e.confirmations[[2]string{s.To, provider}] = c
		}
	}
}

// confirmed returns the LSN that the node has confirmed to the provider. If the node's progress has moved backwards, the node
// has lost data, and the confirmation is discarded.
func (e *Engine) confirmed(node, provider string, progress topology.LSN) topology.LSN {
	e.mu.Lock()
	defer e.mu.Unlock()
	key := [2]string{node, provider}
	c := e.confirmations[key]
	if progress < c.progress {
		delete(e.confirmations, key)
		return 0
	}
	c.progress = progress
	e.confirmations[key] = c
	return c.lsn
}

// MarkGap durably records on the node that the transactions of the lost node origin in the LSN range (from, to] are being
// replayed there; see postgres.Server.MarkGap.
func (e *Engine) MarkGap(ctx context.Context, node, origin string, from, to topology.LSN) (topology.GapMark, error) {
	return withServer(e, node, func(s *postgres.Server) (topology.GapMark, error) { return s.MarkGap(ctx, origin, from, to) })
}

// UnmarkGap removes the node's record of an unfinished recovery of origin, and an operator's confirmations of messages in that
// gap (see Done). It fails if the recorded gap ends after the LSN to; see postgres.Server.UnmarkGap.
func (e *Engine) UnmarkGap(ctx context.Context, node, origin string, to topology.LSN) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	if err := s.UnmarkGap(ctx, origin, to); err != nil {
		return err
	}
	return forgetDone(ctx, s, origin)
}

// Prepared returns the transactions that the subscription has prepared on the node, and whose COMMIT or ROLLBACK PREPARED it
// has not received, by their ids on the provider. Only subscriptions with two_phase have any.
func (e *Engine) Prepared(ctx context.Context, node string, sub topology.Subscription) ([]string, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.Dialect.Prepared() == "" {
		return nil, err
	}
	var xids []string
	err = s.JSON(ctx, &xids, t.Dialect.Prepared(), strconv.FormatUint(uint64(sub.ID), 10))
	return xids, err
}

// lastCommitSQL searches the newest transactions for those of an origin. Commit
// timestamps are stored by transaction id, not in commit order.
const lastCommitSQL = `SELECT to_jsonb(coalesce((extract(epoch FROM max(c.timestamp)) * 1000000)::bigint, 0))
	FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next) s,
		generate_series(greatest(s.next - $3::bigint, 3), s.next - 1) x,
		LATERAL pg_xact_commit_timestamp_origin((x % 4294967296)::text::xid) c
	WHERE x % 4294967296 >= 3 AND c.roident IN ((SELECT roident FROM pg_replication_origin WHERE roname = $1), $2::bigint::oid)`

// writer returns the second id, besides that of its replication origin, under which the subscription's transactions are
// committed; nil if there is none.
func writer(sub topology.Subscription) any {
	if sub.Writer == 0 {
		return nil
	}
	return int64(sub.Writer)
}

// recentXIDs is how many of a node's newest transactions are searched for the last one from a provider. oldXIDs is used instead
// when that transaction may be hours old.
const recentXIDs, oldXIDs = 500_000, 5_000_000

// LastCommit returns the commit timestamp of the provider's last transaction that the
// node has applied, if it is among the newest half million here; else zero.
func (e *Engine) LastCommit(ctx context.Context, node string, sub topology.Subscription) (time.Time, error) {
	s, err := e.server(node)
	if err != nil {
		return time.Time{}, err
	}
	return lastCommit(ctx, s, sub, recentXIDs)
}

func lastCommit(ctx context.Context, s *postgres.Server, sub topology.Subscription, among int) (time.Time, error) {
	var micros int64
	err := slow(ctx, s, &micros, lastCommitSQL, sub.Origin, writer(sub), among)
	return fromMicros(micros), err
}

// stampedRangeSQL is a subquery for the range [first, next) of a node's transaction ids that still have a commit
// timestamp, limited to the newest five million. If the last checkpoint has no oldest_commit_ts_xid, commit timestamps
// were turned on after it.
const stampedRangeSQL = `(SELECT n.next, greatest(n.next - 5000000, 3,
		CASE WHEN n.oldest >= 3 THEN n.next - (n.next % 4294967296 - n.oldest + 4294967296) % 4294967296 ELSE 3 END) AS first
	FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next,
		(SELECT coalesce(nullif(oldest_commit_ts_xid::text, '0'), split_part(next_xid, ':', 2))::bigint FROM pg_control_checkpoint()) AS oldest) n)`

// stampsSQL is the FROM and WHERE part of a query over that range, with the transaction id as x and its commit timestamp as c.
const stampsSQL = `
	FROM ` + stampedRangeSQL + ` s, generate_series(s.first, s.next - 1) x,
		LATERAL pg_xact_commit_timestamp_origin((x % 4294967296)::text::xid) c
	WHERE x % 4294967296 >= 3`

// stampedSQL searches that range for a transaction of a replication origin with a commit timestamp at or before $2.
// Older transactions have no timestamp, either according to the control file as of the last checkpoint, or because the
// function returns NULL.
const stampedSQL = `SELECT to_jsonb(EXISTS (SELECT` + stampsSQL + ` AND c.roident IN ((SELECT roident FROM pg_replication_origin WHERE roname = $1), $3::bigint::oid)
		AND (extract(epoch FROM c.timestamp) * 1000000)::bigint <= $2))`

// Stamped reports whether the node still has the commit timestamps of everything that it has applied from the provider after
// since. It does if it has the timestamp of an earlier transaction, because it applies transactions in order and discards the
// oldest timestamps first. This matters because a row without a timestamp would lose to any older write that has one.
func (e *Engine) Stamped(ctx context.Context, node string, sub topology.Subscription, since time.Time) (known bool, err error) {
	err = e.slow(ctx, node, &known, stampedSQL, sub.Origin, since.UnixMicro(), writer(sub))
	return known, err
}
