package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// TakeOver disables a subscription to a live node, so that Healer can heal the link. It records that on the server (the mark) in
// the same transaction, and waits until its worker has exited. It is idempotent, and returns the existing mark if there is one.
// It refuses a subscription that is fenced (disabled by Healer because its provider was lost), or that a person has disabled.
func (e *Engine) TakeOver(ctx context.Context, node string, sub topology.Subscription, cause topology.CauseKind) (topology.Takeover, error) {
	return e.TakeOverAs(ctx, node, sub, topology.Takeover{Cause: cause})
}

// TakeOverAs is TakeOver with the given mark. The mark's From is raised to the subscription's progress if it is lower.
func (e *Engine) TakeOverAs(ctx context.Context, node string, sub topology.Subscription, as topology.Takeover) (topology.Takeover, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return topology.Takeover{}, err
	}
	if as.Cause == term.Held {
		return hold(ctx, s, t, sub)
	}
	var m mark.Takeover
	for again := true; again; again = concurrentlyUpdated(err) {
		now, halted, rerr := e.readHalted(ctx, s, sub.ID)
		if rerr != nil {
			return topology.Takeover{}, rerr
		}
		sub.Progress, sub.Halted = now.Progress, halted
		err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) (err error) {
			m, err = takeOverTx(ctx, tx, s, t, sub, as)
			return err
		})
	}
	if err != nil {
		return topology.Takeover{}, err
	}
	return m.Takeover, e.awaitStop(ctx, s, t, sub.ID)
}

func takeOverTx(ctx context.Context, tx postgres.Tx, s *postgres.Server, t nodeDialect, sub topology.Subscription, as topology.Takeover) (m mark.Takeover, err error) {
	now, err := lockSubscription(ctx, tx, s, t, sub.ID)
	m, marked := now.takeover, now.taken
	switch {
	case err != nil:
	case !now.exists:
		err = noSubscription(s, sub)
	case len(now.fences) > 0:
		err = codes.New("fenced_otherwise").On(s.Name()).Conflict().
			Remedy("healer status shows what the rejoin waits for").
			Errorf("cannot repair subscription %q now: it stays disabled until its failed publisher, %s, "+
				"has rejoined the cluster", now.name, sub.Provider)
	case marked && m.Via != as.Via:
		err = takeoverChanged(s.Name(), sub)
	case marked && now.enabled: // someone enabled it, so its slot has advanced past what Healer applied
		err = markPending(ctx, tx, s, m.Provider, m.Provider)
	case marked:
	case !now.enabled && !sub.Halted:
		err = disabled(t, s.Name(), now.name)
	default:
		as.From = max(as.From, sub.Progress)
		m = mark.Takeover{Takeover: as, Subscription: sub.ID, Provider: sub.Provider}
		err = postgres.CreateMark(ctx, tx, m.Name(s.Database()))
	}
	if err != nil || !now.enabled {
		return m, err
	}
	if err := markSkipped(ctx, tx, s, sub); err != nil {
		return m, err
	}
	return m, postgres.DDL(ctx, tx, t.Disable(now.name))
}

// TakeOverFenced replaces the fence of a disabled subscription with the mark of TakeOver, in one transaction, so that no
// worker starts in between. It does nothing if the fence is gone.
func (e *Engine) TakeOverFenced(ctx context.Context, node string, sub topology.Subscription, fence topology.Fence) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		now, err := lockSubscription(ctx, tx, s, t, sub.ID)
		if err != nil || !slices.Contains(now.fences, fence.Mark) {
			return err
		}
		if err := postgres.DropMark(ctx, tx, fence.Mark); err != nil || !now.exists || now.enabled {
			return err
		}
		// Agents of every release continue a takeover that has this cause.
		as := topology.Takeover{Cause: topology.CauseDuplicateKey, From: sub.Progress}
		return postgres.CreateMark(ctx, tx, mark.Takeover{Takeover: as, Subscription: sub.ID, Provider: fence.Origin}.Name(s.Database()))
	})
}

// HandBack enables a subscription that was taken over, and removes the mark in the same transaction.
// Without a mark it does nothing: it was done already, or a fence has replaced the mark.
func (e *Engine) HandBack(ctx context.Context, node string, sub topology.Subscription) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		m, marked, err := lockTakeover(ctx, tx, s, sub.ID)
		if err != nil || !marked || term.Holds(sub) != (m.Cause == term.Held) { // a hold and a link healing each release only their own mark
			return err
		}
		if err := postgres.DropMark(ctx, tx, m.Name(s.Database())); err != nil {
			return err
		}
		now, err := lookup(ctx, tx, t, sub.ID)
		if err != nil || !now.exists || now.enabled {
			return err
		}
		return postgres.DDL(ctx, tx, t.Enable(now.name))
	})
}

func lockTakeover(ctx context.Context, tx postgres.Tx, s *postgres.Server, id uint32) (mark.Takeover, bool, error) {
	names, err := postgres.LockMarks(ctx, tx, mark.TakeoversOf(s.Database(), id))
	m, marked := mark.FindTakeover(s.Database(), id, names)
	return m, marked, err
}

// abandonTakeover ends a takeover so that the subscription can be fenced. It is no longer known which rows the unfinished work
// has left different, so all rows are compared when the provider returns. There are two exceptions: a relay's rows are known,
// and a hold has changed none.
func abandonTakeover(ctx context.Context, tx postgres.Tx, s *postgres.Server, sub topology.Subscription, m mark.Takeover) (err error) {
	switch {
	case m.Via != "":
		err = endRelayForFence(ctx, tx, s, sub, m)
	case m.Cause != term.Held:
		err = markPending(ctx, tx, s, m.Provider, m.Provider)
	}
	if err != nil {
		return err
	}
	return postgres.DropMark(ctx, tx, m.Name(s.Database()))
}

// unreplayableSQL selects the reason, if any, why a subscription's worker does more than apply the provider's local
// committed transactions.
const unreplayableSQL = `SELECT to_jsonb(coalesce((SELECT CASE
	WHEN s.subtwophasestate = 'e' THEN 'it has two_phase = true'
	WHEN s.suborigin <> 'none' THEN 'it has origin = any'
	WHEN s.subskiplsn <> '0/0' THEN 'it is about to skip a transaction'
	WHEN EXISTS (SELECT FROM pg_subscription_rel r WHERE r.srsubid = s.oid AND r.srsubstate <> 'r') THEN 'it is still copying tables'
	END FROM pg_subscription s WHERE s.oid::bigint = $1), ''))`

// Replayable returns the tables of a native subscription, or a Fault if Healer cannot reproduce what its apply worker would do
// with the provider's WAL.
func (e *Engine) Replayable(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error) {
	why, err := withServer(e, node, func(s *postgres.Server) (why string, err error) {
		err = s.JSON(ctx, &why, unreplayableSQL, int64(sub.ID))
		return why, err
	})
	if err != nil {
		return nil, err
	}
	if why != "" {
		return nil, codes.New("apply_fails").On(node).
			Remedyf("the server log names the conflicting row; delete it on %s alone, as in "+
				"docs/operating/troubleshooting.md#changing-a-row-on-one-node, since a plain DELETE would reach all nodes", node).
			Errorf("cannot resolve duplicates for subscription %q, because %s", sub.Name, why)
	}
	return e.Tables(ctx, node, sub)
}
