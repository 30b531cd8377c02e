package steps

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/data/keyset"
	"healer/internal/data/rowsync"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/unblock"
	"healer/internal/tables"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// exchangeLimit is how long a settlement waits for the links that it has not taken over. Its own stand
	// still meanwhile.
	exchangeLimit = 20 * time.Second
	// confirmations is how often a settlement compares, if clients cause new conflicts all the time.
	confirmations = 3
	// contestedRounds is enough for a missing row, a contest about its unique value, and the repair of both rows.
	contestedRounds = 10
)

// confirm delivers the backlogs, and makes the contested rows equal on all nodes. No link is held back for
// rows that cannot be compared now: they are left to a pending comparison.
func (s *settlement) confirm(ctx context.Context) error {
	if len(s.links) == 0 {
		return nil
	}
	err := s.exchange(ctx)
	for round := 0; err == nil && round < confirmations; round++ {
		sets := s.referee.Fresh()
		if len(sets) == 0 {
			break
		}
		sets, err = s.compareContested(ctx, sets)
		s.uncompared = append(s.uncompared, sets...)
	}
	for _, l := range s.links {
		if passing(ctx, l.stopped) {
			return l.stopped
		}
	}
	if err != nil && s.stopped() == nil && ctx.Err() == nil {
		s.Log.Warn("the rows of settled duplicates are compared later", "error", err)
	}
	return ctx.Err()
}

// compareContested returns those of the sets that it has not made equal. It leaves tables of which only a
// part is replicated to the comparison of tables, which knows how they may differ.
func (s *settlement) compareContested(ctx context.Context, sets []bykey.RowSet) ([]bykey.RowSet, error) {
	specs, err := tables.Of(ctx, s.Engine, s.pairs())
	if err != nil {
		return sets, err
	}
	specs = slices.DeleteFunc(specs, func(t rowsync.Spec) bool { return t.Columns != nil || len(t.Filters)+len(t.Omits) > 0 })
	peers, err := s.sessions(ctx, s.nodes)
	defer closeAll(ctx, peers)
	if err != nil {
		return sets, err
	}
	for i := range peers {
		peers[i].Tables = []topology.TableName{}
		for _, t := range specs {
			if slices.Contains(t.Nodes, peers[i].Node) {
				peers[i].Tables = append(peers[i].Tables, t.Name)
			}
		}
	}
	policy := bykey.Policy{Rounds: contestedRounds, Duplicate: s.referee.Duplicate}
	report, err := bykey.Verify(ctx, peers, []*keyset.Touched{s.referee.Contested}, s.exchange, policy)
	s.compared, s.repaired = report.Rows, s.repaired+report.Repaired
	if s.conflicts.Merge(report.Conflicts); err != nil {
		return sets, err
	}
	return slices.DeleteFunc(sets, func(set bykey.RowSet) bool {
		return set.Keys != nil && slices.ContainsFunc(specs, func(t rowsync.Spec) bool { return t.Name == set.Table })
	}), nil
}

// pairs are the links between the settlement's nodes, including those that may exist.
func (s *settlement) pairs() []engine.Pair {
	return slices.DeleteFunc(mutual(s.nodes), func(p engine.Pair) bool {
		n, _ := s.observed(p.To)
		_, reads := n.From(p.From)
		_, may := n.UnknownTo(p.From)
		return !reads && !may
	})
}

// exchange is the settlement's rescue.Barrier. It takes over the links that turn out to stop at a duplicate
// too: a third node fails at whichever of the two rows it gets second.
func (s *settlement) exchange(ctx context.Context) error {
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
		for pair, subscription := range blocked {
			if err := s.takeOver(ctx, pair, subscription); err != nil {
				return err
			}
		}
	}
}

// awaitOthers waits until the links have delivered, or returns the subscriptions of those that stop at a duplicate.
func (s *settlement) awaitOthers(ctx context.Context, pairs []engine.Pair) (blocked map[engine.Pair]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeLimit)
	defer cancel()
	err = unblock.Meanwhile(ctx, func(ctx context.Context) error {
		for {
			err := s.Engine.Barrier(ctx, pairs)
			if _, halted := errors.AsType[*engine.Halted](err); !halted || postgres.Pause(ctx, haltedPoll) != nil {
				return err
			}
		}
	}, func(ctx context.Context) {
		if blocked = s.blocked(ctx, pairs); len(blocked) > 0 {
			cancel()
		}
	})
	return blocked, err
}

// blocked looks for a duplicate on each link without a worker. What cannot be read is tried again.
func (s *settlement) blocked(ctx context.Context, pairs []engine.Pair) map[engine.Pair]string {
	out, obs := map[engine.Pair]string{}, s.Engine.ObserveAll(ctx, s.Trigger().Lost...)
	for _, p := range pairs {
		n, _ := obs.Node(p.To)
		sub, _ := n.From(p.From)
		if sub.Worker != topology.WorkerNone || !sub.Enabled && !sub.Halted {
			continue
		}
		if d, _ := s.duplicate(ctx, obs, n.Name, sub); d != nil {
			out[p] = sub.Name
		}
	}
	return out
}
