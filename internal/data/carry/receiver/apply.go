package receiver

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/carry/store"
	"healer/internal/data/server/wal"
	"healer/internal/rules/term"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// Applied counts what Apply has done.
type Applied struct{ Transactions, Conflicts int64 }

// Apply gives the node what the stores of a fenced subscription have beyond its progress, and removes their marks. Receive must
// have returned. Until Apply does, the subscription counts as busy.
func (s *Stores) Apply(ctx context.Context, sub topology.Subscription, target apply.Target) (applied Applied, _ error) {
	presence, err := s.own().Session(ctx)
	if err != nil {
		return applied, err
	}
	defer postgres.Hangup(presence)
	if _, err := db.Query(ctx, presence, "SELECT pg_catalog.set_config('application_name', $1, false)", fmt.Append(nil, term.ApplyingSession, sub.ID)); err != nil {
		return applied, postgres.Wrap(s.Node, err)
	}
	return s.applyAll(ctx, sub, target)
}

// applyAll may take the stores in any order, because each begins at or before the node's progress.
func (s *Stores) applyAll(ctx context.Context, sub topology.Subscription, target apply.Target) (all Applied, unread error) {
	for _, mark := range sub.Stores {
		applied, err := s.applyOne(ctx, sub, target, mark)
		all.Transactions += applied.Transactions
		all.Conflicts += applied.Conflicts
		switch {
		case errors.Is(err, store.ErrDamaged):
			unread = codes.New("store_failed").
				Remedyf("start %s again; to continue without the commits that were stored: "+
					"healer switchover --to %s --force --dry-run", sub.Provider, s.Node).
				Wrap(err)
		case err != nil:
			return all, postgres.Wrap(s.Node, s.explain(err))
		}
	}
	return all, unread
}

func (s *Stores) applyOne(ctx context.Context, sub topology.Subscription, target apply.Target, mark string) (applied Applied, _ error) {
	session, err := s.takeOrigin(ctx, sub, target)
	if err != nil {
		return applied, err
	}
	defer func() { _ = session.Close(context.WithoutCancel(ctx)) }()
	marks, err := s.Engine.MarksOf(ctx, s.Node, sub.Provider)
	if err != nil || !slices.Contains(marks, mark) { // a successor has retired it
		return applied, err
	}
	tables, err := s.Engine.Tables(ctx, s.Node, sub)
	if err != nil {
		return applied, err
	}
	m, _ := term.ParseStore(s.own().Database(), mark)
	from, err := store.FirstAttempt(s.dirOf(m), session.Progress())
	if err != nil {
		return applied, err
	}
	gap := replay.Gap{Origin: sub.Provider, Tables: tables}
	if s.CatchUp != nil {
		gap.Settle = func(ctx context.Context) (topology.LSN, error) { return 0, s.CatchUp(ctx) }
	}
	report, err := replay.Stored(ctx, session, gap, from,
		func(ctx context.Context, from topology.LSN) (*wal.Stream, error) {
			return wal.OpenStored(ctx, sub.Provider, func(emit func([]byte) error) error { return store.Read(s.dirOf(m), from, emit) }), nil
		})
	applied = Applied{Transactions: report.Applied, Conflicts: report.Conflicts.Total()}
	if err := errors.Join(err, session.Leave(ctx)); err != nil {
		return applied, err
	}
	return applied, s.Engine.ForgetMark(ctx, s.Node, sub.Provider, mark)
}

// takeOrigin waits until the apply worker has finished its transaction.
func (s *Stores) takeOrigin(ctx context.Context, sub topology.Subscription, target apply.Target) (*apply.Session, error) {
	conn, err := s.own().Session(ctx)
	if err != nil {
		return nil, err
	}
	for ; err == nil; err = postgres.Pause(ctx, pollEvery) {
		var working bool
		err = s.own().JSON(ctx, &working, "SELECT to_jsonb(EXISTS (SELECT FROM pg_stat_subscription WHERE subid::bigint = $1 AND pid IS NOT NULL))", int64(sub.ID))
		if err != nil {
			break
		}
		if !working {
			return apply.NewSession(ctx, conn, target)
		}
	}
	postgres.Hangup(conn)
	return nil, err
}
