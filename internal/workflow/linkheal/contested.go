package linkheal

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
)

const (
	// confirmations is the maximum number of comparisons in one attempt, in case clients keep causing new conflicts.
	confirmations = 3
	// contestedRounds is enough rounds of comparison to confirm a missing row, resolve a conflict over its unique value, and
	// repair both rows.
	contestedRounds = 10
	// holdLimit is how long links on which clients write stay taken over once their backlogs are applied.
	holdLimit = 3 * time.Second
	// Clients count as writing once busyBarriers in a row have brought transactions. If two rows have one key, as many
	// suffice to replace what is left of the loser.
	busyBarriers = 3
	// haltedPoll is how often a wait checks whether a subscription that PostgreSQL has disabled works again.
	haltedPoll = 100 * time.Millisecond
)

// confirm applies the backlogs, and makes the contested rows (those that the duplicates may have left different) equal on all
// nodes. Rows that cannot be compared now do not delay any link; they are recorded on the servers for a later comparison.
func (s *attempt) confirm(ctx context.Context) error {
	deliver := s.exchange
	if s.options.CompareLater {
		deliver = s.deliver
	}
	err := deliver(ctx)
	if err == nil && slices.ContainsFunc(s.links, (*takenLink).setsAside) {
		// Clients could write a losing row until it was replaced, and no apply worker may get those changes.
		err = deliver(ctx)
	}
	if err != nil && !s.options.CompareLater && ctx.Err() == nil {
		s.resolveMarked(ctx, nil)
		s.unresolved = err
	}
	barrier := s.briefly(s.exchange)
	for round := 0; err == nil && !s.options.CompareLater && round < confirmations; round++ {
		s.resolveMarked(ctx, barrier)
		sets := s.duplicates.Fresh()
		if len(sets) == 0 {
			break
		}
		sets, err = s.compareContested(ctx, sets, barrier)
		s.uncompared = append(s.uncompared, sets...)
	}
	for _, l := range s.links {
		if transient(ctx, l.stopped) {
			return l.stopped
		}
	}
	if err != nil && s.stopped() == nil && ctx.Err() == nil {
		s.Log.Warn("cannot compare the rows of resolved duplicates now; they will be compared later", "error", err)
	}
	return ctx.Err()
}

// errHeldTooLong ends the work on rows, which the agents continue after the links are handed back.
var errHeldTooLong = errors.New("clients keep writing, so the subscriptions are enabled first")

// briefly returns a barrier that fails after holdLimit if clients are writing. Their changes flow only in bursts while a
// link is taken over, which causes new conflicts and so more rows to compare.
func (s *attempt) briefly(barrier bykey.Barrier) bykey.Barrier {
	if s.options.Keep != "" || s.options.Migrated { // a later comparison would not know what this one does
		return barrier
	}
	began, busy := time.Now(), 0
	return func(ctx context.Context) error {
		if busy >= busyBarriers && time.Since(began) > holdLimit {
			return errHeldTooLong
		}
		before := s.applied
		err := barrier(ctx)
		busy++
		if s.applied == before {
			busy = 0
		}
		return err
	}
}

// resolveMarked resolves the duplicates that were skipped and recorded on the servers. A failure blocks no link: the records stay
// for a later attempt.
func (s *attempt) resolveMarked(ctx context.Context, barrier bykey.Barrier) {
	if s.options.Migrated {
		return // the tables' definitions are changing
	}
	s.unresolved = s.marked.resolve(ctx, barrier)
	if s.unresolved != nil && ctx.Err() == nil {
		s.Log.Warn("cannot resolve the recorded duplicate rows now; they will be resolved later", "error", s.unresolved)
	}
}

// compareContested compares and repairs the contested rows, and returns the sets that it could not make equal. Tables that are
// only partly replicated, or still being copied, are left to a later comparison.
func (s *attempt) compareContested(ctx context.Context, sets []bykey.RowSet, barrier bykey.Barrier) ([]bykey.RowSet, error) {
	res, err := rowsync.Run(ctx, s.Group(s.options.Nodes...).WithLinks(s.pairs()), rowsync.Touched(s.duplicates.Contested), rowsync.Mode{
		Permit: s.Repair, Duplicate: s.duplicates.Duplicate, Options: rowsync.Options{Repair: true, Rounds: contestedRounds, Barrier: barrier},
	})
	s.compared, s.repaired = res.Rows, s.repaired+res.Repaired
	s.conflicts.Merge(res.Conflicts)
	s.marked.noteSkipped(res.Skipped)
	err = cmp.Or(err, res.Err())
	if err != nil {
		return sets, err
	}
	return slices.DeleteFunc(sets, func(set bykey.RowSet) bool {
		return set.Keys != nil && !slices.ContainsFunc(res.Skipped, func(t rowsync.Skipped) bool { return t.Table == set.Table })
	}), nil
}

// pairs returns the links between the attempt's nodes, including those of subscriptions whose provider is unknown.
func (s *attempt) pairs() []engine.Pair {
	return slices.DeleteFunc(step.Mutual(s.options.Nodes), func(p engine.Pair) bool {
		n, _ := s.Observed(p.To)
		_, reads := n.From(p.From)
		_, may := n.UnknownTo(p.From)
		return !reads && !may
	})
}

// AwaitEnabled retries a wait for replication (barrier) that fails because PostgreSQL has disabled a subscription, in the
// expectation that something else will enable it. It returns the barrier's error once hopeless returns true.
func AwaitEnabled(ctx context.Context, barrier func(context.Context, []engine.Pair) error, pairs []engine.Pair, hopeless func(*engine.Halted) bool) error {
	for {
		err := barrier(ctx, pairs)
		halted, is := errors.AsType[*engine.Halted](err)
		if !is || hopeless(halted) {
			return err
		}
		if err := postgres.Pause(ctx, haltedPoll); err != nil {
			return err
		}
	}
}
