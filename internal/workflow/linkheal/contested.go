package linkheal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
)

const (
	// confirmations is how often an attempt compares, if clients cause new conflicts all the time.
	confirmations = 3
	// contestedRounds is enough for a missing row, a contest about its unique value, and the repair of both rows.
	contestedRounds = 10
	// haltedPoll is how often a wait checks whether a subscription that PostgreSQL has disabled works again.
	haltedPoll = 100 * time.Millisecond
)

// confirm delivers the backlogs, and makes the contested rows equal on all nodes. No link is held back for
// rows that cannot be compared now: they are left to a pending comparison.
func (s *attempt) confirm(ctx context.Context) error {
	deliver := s.exchange
	if s.options.CompareLater {
		deliver = s.deliver
	}
	err := deliver(ctx)
	if err != nil && !s.options.CompareLater && ctx.Err() == nil {
		s.settleMarked(ctx, nil)
		s.unsettled = err
	}
	for round := 0; err == nil && !s.options.CompareLater && round < confirmations; round++ {
		s.settleMarked(ctx, s.exchange)
		sets := s.duplicates.Fresh()
		if len(sets) == 0 {
			break
		}
		sets, err = s.compareContested(ctx, sets)
		s.uncompared = append(s.uncompared, sets...)
	}
	for _, l := range s.links {
		if transient(ctx, l.stopped) {
			return l.stopped
		}
	}
	if err != nil && s.stopped() == nil && ctx.Err() == nil {
		s.Log.Warn("the rows of resolved duplicates are compared later", "error", err)
	}
	return ctx.Err()
}

// settleMarked holds up no link for what it cannot do now: the marks stay.
func (s *attempt) settleMarked(ctx context.Context, barrier bykey.Barrier) {
	if s.options.Migrated {
		return // the tables are changing their shape
	}
	if s.unsettled = s.marked.settle(ctx, barrier); s.unsettled != nil && ctx.Err() == nil {
		s.Log.Warn("marked duplicates are settled later", "error", s.unsettled)
	}
}

// compareContested returns those of the sets that it has not made equal. Tables of which only a part is replicated,
// or which are still being copied, are left to a pending comparison.
func (s *attempt) compareContested(ctx context.Context, sets []bykey.RowSet) ([]bykey.RowSet, error) {
	res, err := rowsync.Run(ctx, s.Group(s.options.Nodes...).WithLinks(s.pairs()), rowsync.Touched(s.duplicates.Contested), rowsync.Mode{
		Permit: s.Repair, Duplicate: s.duplicates.Duplicate, Options: rowsync.Options{Repair: true, Rounds: contestedRounds, Barrier: s.exchange},
	})
	s.compared, s.repaired = res.Rows, s.repaired+res.Repaired
	s.conflicts.Merge(res.Conflicts)
	s.marked.noteSkipped(res.Skipped)
	if err = cmp.Or(err, res.Err()); err != nil {
		return sets, err
	}
	return slices.DeleteFunc(sets, func(set bykey.RowSet) bool {
		return set.Keys != nil && !slices.ContainsFunc(res.Skipped, func(t rowsync.Skipped) bool { return t.Table == set.Table })
	}), nil
}

// pairs are the links between the attempt's nodes, including those that may exist.
func (s *attempt) pairs() []engine.Pair {
	return slices.DeleteFunc(step.Mutual(s.options.Nodes), func(p engine.Pair) bool {
		n, _ := s.Observed(p.To)
		_, reads := n.From(p.From)
		_, may := n.UnknownTo(p.From)
		return !reads && !may
	})
}

// exchange is the attempt's bykey.Barrier. It takes over the links that turn out to stop at a duplicate
// too: a third node fails at whichever of the two rows it gets second.
func (s *attempt) exchange(ctx context.Context) error {
	for {
		if err := s.deliver(ctx); err != nil {
			return err
		}
		others := slices.DeleteFunc(s.pairs(), func(p engine.Pair) bool {
			return slices.ContainsFunc(s.links, func(l *takenLink) bool { return l.Pair == p })
		})
		blocked, err := s.awaitOthers(ctx, others)
		if len(blocked) == 0 {
			return err
		}
		for _, l := range blocked {
			if s.options.Only != "" && l.To != s.options.Only {
				return fmt.Errorf("link %s -> %s has stopped at a duplicate too", l.From, l.To)
			}
			if err := s.takeOver(ctx, l.Pair, l.Subscription); err != nil {
				return err
			}
		}
	}
}

// AwaitEnabled repeats a barrier that ends at a subscription which PostgreSQL has disabled, while somebody else enables that.
// It returns the barrier's error once vain says so.
func AwaitEnabled(ctx context.Context, barrier func(context.Context, []engine.Pair) error, pairs []engine.Pair, vain func(*engine.Halted) bool) error {
	for {
		err := barrier(ctx, pairs)
		halted, is := errors.AsType[*engine.Halted](err)
		if !is || vain(halted) {
			return err
		}
		if err := postgres.Pause(ctx, haltedPoll); err != nil {
			return err
		}
	}
}
