package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// MoveRelay records on the subscriber's server, in the relay's mark, that the transactions relayed up to from need not be read
// again.
func (e *Engine) MoveRelay(ctx context.Context, node string, sub topology.Subscription, from topology.LSN) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		m, _, err := lockTakeover(ctx, tx, s, sub.ID)
		if err != nil {
			return err
		}
		if m.Via == "" {
			return takeoverChanged(node, sub)
		}
		if err := postgres.DropMark(ctx, tx, m.Name(s.Database())); err != nil {
			return err
		}
		m.From = max(m.From, from)
		return postgres.CreateMark(ctx, tx, m.Name(s.Database()))
	})
}

func takeoverChanged(node string, sub topology.Subscription) error {
	return codes.New("link_changed").Conflict().Errorf("%s: cannot work on subscription %q, "+
		"because another Healer agent or command is now working on it: wait for that to finish", node, sub.Name)
}

// endRelayForFence ends a relay, within the transaction that disables its subscription because the provider is lost. Transactions
// that were relayed but not yet compared become an open gap, which the recovery then finishes like any other.
func endRelayForFence(ctx context.Context, tx postgres.Tx, s *postgres.Server, sub topology.Subscription, m mark.Takeover) error {
	var idle bool
	var progress string
	if err := tx.QueryRow(ctx, `SELECT pg_try_advisory_xact_lock($1), coalesce(pg_replication_origin_progress($2, true), '0/0')::text`,
		topology.RelayLock(m.Provider), sub.Origin).Scan(&idle, &progress); err != nil {
		return err
	}
	if !idle {
		return codes.New("lock_held").Transient().
			Errorf("%s: cannot begin the recovery of %s yet, because an agent is still applying changes of %[2]s "+
				"here, for a subscription that broke earlier: try again in a moment", s.Name(), m.Provider)
	}
	to, err := topology.ParseLSN(progress)
	if err != nil || to <= m.From {
		return err
	}
	return postgres.CreateMark(ctx, tx, mark.Gap(s.Database(), m.Provider, m.From, to))
}

// Connects waits until the subscription's worker has heard from its walsender; false if it has not within limit.
func (e *Engine) Connects(ctx context.Context, node string, sub topology.Subscription, limit time.Duration) (bool, error) {
	s, err := e.server(node)
	if err != nil {
		return false, err
	}
	for end := time.Now().Add(limit); ; {
		now, _, err := e.byID(ctx, s, sub.ID)
		if err != nil || now.Received != 0 || time.Now().After(end) {
			return now.Received != 0, err
		}
		if err := postgres.Pause(ctx, 10*pollEvery); err != nil {
			return false, err
		}
	}
}

// WhyNoRelay explains why via's WAL may lack something that node would receive directly from the provider; empty if it has
// everything. This matters because a relay advances the node's progress, so the provider would never send the missing part.
func (e *Engine) WhyNoRelay(ctx context.Context, provider, node, via string) (string, error) {
	var tables [2][]topology.TableName
	for i, name := range []string{node, via} {
		s, sub, err := e.subscriptionTo(ctx, name, provider)
		if err != nil {
			return "", err
		}
		var twoPhase bool
		err = s.JSON(ctx, &twoPhase, `SELECT to_jsonb(EXISTS (
			SELECT FROM pg_subscription WHERE oid::bigint = $1 AND subtwophasestate <> 'd'))`, int64(sub.ID))
		switch {
		case err != nil:
			return "", err
		case twoPhase:
			return fmt.Sprintf("subscription %s on %s has two_phase enabled", sub.Name, name), nil
		case sub.Unready > 0:
			return fmt.Sprintf("subscription %s on %s is still copying tables", sub.Name, name), nil
		}
		tables[i], err = e.Tables(ctx, name, topology.Subscription{ID: sub.ID})
		if err != nil {
			return "", err
		}
	}
	lacks := without(tables[0], tables[1])
	_, t, err := e.at(ctx, via)
	if err == nil && t.Queue().Name != "" {
		lacks, err = e.despiteDDL(ctx, via, node, provider, lacks)
	}
	if err != nil {
		return "", err
	}
	if len(lacks) > 0 {
		return fmt.Sprintf("%s does not receive table %s from %s", via, lacks[0], provider), nil
	}
	return "", nil
}

// ConfirmRelayed advances the subscription's slot on its provider to lsn, as its apply worker would. The subscriber must have
// flushed everything before lsn. It returns false while a walsender that has lost its subscriber still holds the slot. That
// walsender is terminated if Healer's role may do so, and otherwise exits after wal_sender_timeout.
func (e *Engine) ConfirmRelayed(ctx context.Context, sub topology.Subscription, lsn topology.LSN) (bool, error) {
	s, err := e.server(sub.Provider)
	if err != nil {
		return false, err
	}
	err = s.Exec(ctx, `SELECT pg_terminate_backend(active_pid, 1000) FROM pg_replication_slots WHERE slot_name = $1 AND active`, sub.Slot)
	if err == nil {
		_, err = s.AdvanceSlot(ctx, sub.Slot, lsn)
	}
	if postgres.Is(err, "42501", "55006") {
		return false, nil
	}
	return err == nil, err
}

// MatchFailover makes the subscription's slot a failover slot if the subscription has that option. A copied slot does not
// inherit it. The slot must not be in use.
func (e *Engine) MatchFailover(ctx context.Context, node string, sub topology.Subscription) error {
	s, t, err1 := e.at(ctx, node)
	provider, there, err2 := e.at(ctx, sub.Provider)
	if err := errors.Join(err1, err2); err != nil || min(t.version, there.version) < 170000 {
		return err
	}
	var wanted bool
	if err := s.JSON(ctx, &wanted, `SELECT to_jsonb(EXISTS (
		SELECT FROM pg_subscription WHERE oid::bigint = $1 AND subfailover))`, int64(sub.ID)); err != nil || !wanted {
		return err
	}
	return provider.SetFailover(ctx, sub.Slot)
}
