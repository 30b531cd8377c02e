package sequences

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
)

// sharing says whether two nodes take a sequence's values from the same range, in cases where the definitions do not show it.
type sharing int

const (
	unknownRange sharing = iota
	oneRange
	ownRanges
)

// move is a planned change to the current value of one of this node's sequences.
type move struct {
	of *dial
	// to is a copy of the sequence's dial, with the new value.
	to dial
	// exact is set if the value must be set as given, even if that moves the sequence backwards or out of its residue class.
	exact bool
}

func stay(own *dial) move { return move{of: own, to: *own} }

func (m move) moves() bool { return m.to.Next != m.of.Next || m.to.last != m.of.last && m.to.Called }

// onTo advances the move so that the sequence continues with its first value at or after next. A move that is already further is
// unchanged. If the sequence ends before next, the move exhausts it.
func (m move) onTo(next int64) move {
	s := m.to.series()
	if next <= s.next || s.next > s.last {
		return m
	}
	steps := (distance(s.next, next) - 1) / s.step
	m.to.place(m.to.turn(ahead(s.next, steps, s.step, s.last)), true)
	return m
}

// sameAs reports whether two sequences have the same START, increment and bounds, and so issue the same values.
func (q *sequence) sameAs(o *sequence) bool {
	return q.Start == o.Start && q.Increment == o.Increment && q.Min == o.Min && q.Max == o.Max
}

// keepsApart reports whether this node's sequence has a range of its own, in which the other node's sequence issues no values.
func keepsApart(own, theirs *dial) bool {
	s, t := own.series(), theirs.series()
	switch {
	case (own.Increment < 0) != (theirs.Increment < 0), theirs.sharing == ownRanges:
		return true
	case own.sameAs(&theirs.sequence):
		return false
	}
	above := t.start > s.start && t.next >= t.start && distance(s.start, t.start)/s.step >= margin/2 && s.meets(t)
	return above || t.next < s.first || t.first > s.last || t.next > s.last && t.last > s.last ||
		s.start > t.next && distance(t.next, s.start)/s.step >= margin/2
}

// follow updates a move so that the sequence catches up with theirs, the same sequence on another node.
func (f *Follower) follow(m move, theirs *dial) move {
	own := m.of
	if keepsApart(own, theirs) {
		return m
	}
	s, t := m.to.series(), theirs.series()
	// If all nodes take writes, equal definitions are not enough: the nodes may have offsets that show only in the current
	// values.
	twin := own.sameAs(&theirs.sequence) && (f.sole || s.meets(t))
	back := own.Cycle || f.sole && theirs.wentBack
	switch {
	case twin && (back || t.next >= s.next):
		m.to.place(theirs.last, theirs.Called)
		m.exact = back || !s.meets(t)
	case back && t.next < s.next && (f.sole || theirs.wentBack):
		m.to.place(own.turn(s.onto(max(t.next, s.first), s.next)), false)
		m.exact = true
	case theirs.Called || t.next != t.start:
		m = m.onTo(t.next)
	}
	return m
}

// findSharing decides, for each sequence, whether this node and g's node share a range. Ranges that were set only by RESTART or
// setval show as a gap in the values in use. The decision is kept, so two nodes whose values were once close to each other count
// as sharing their range from then on.
func (f *Follower) findSharing(ctx context.Context, g *gauge) {
	for name, theirs := range g.all {
		own := f.own.all[name]
		if f.sole || own == nil || own.readAt.IsZero() || theirs.readAt.IsZero() || theirs.sharing != unknownRange || keepsApart(own, theirs) {
			continue
		}
		s, t := own.series(), theirs.series()
		between := task{values: f.keys(own), own: series{next: min(s.next, t.next), step: s.step}}
		if !s.meets(t) || len(between.values.holders) == 0 ||
			distance(between.own.next, max(s.next, t.next))/s.step <= 2*margin {
			theirs.sharing = oneRange
			continue
		}
		soon, cancel := context.WithTimeout(ctx, probeWithin)
		gap, err := between.endAtGap(soon, max(s.next, t.next))
		cancel()
		if gap {
			theirs.sharing = ownRanges
		} else if err == nil {
			theirs.sharing = oneRange
		}
	}
}

// setSQL sets the last_value and is_called of several sequences. It must not move a sequence backwards unless the move is exact,
// but setval could do so if clients call nextval concurrently. So if clients may be using the sequences ($6) and the distance is
// short, it calls nextval repeatedly instead.
const setSQL = `SELECT count(CASE WHEN exact OR steps IS NULL THEN setval(q, v, called)
		WHEN steps > 1000 OR NOT $6 AND steps > 0 THEN setval(q, v, called)
		ELSE (SELECT count(n) FROM (SELECT nextval(q) FROM generate_series(1, steps - (NOT called)::int)) drawn(n)) END)
	FROM unnest($1::bigint[]::oid[]::regclass[], $2::bigint[], $3::boolean[], $4::boolean[], $5::bigint[]) m(q, v, called, exact, increment),
		LATERAL (SELECT div(v::numeric - pg_sequence_last_value(q), increment) OFFSET 0) s(steps)`

// set applies the moves on this node, and returns one error or nil for each.
func (f *Follower) set(ctx context.Context, moves []move) []error {
	return inBatches(ctx, moves, perTransaction, func(some []move) error {
		var ids, last, increments []int64
		var called, exact []bool
		for _, m := range some {
			ids, last, increments = append(ids, int64(m.of.OID)), append(last, m.to.last), append(increments, m.of.Increment)
			called, exact = append(called, m.to.Called), append(exact, m.exact)
		}
		// READ WRITE is needed because the server may be read-only for clients. DISCARD drops the values that this session has
		// cached, which nextval would return without advancing the sequence.
		err := f.own.server.Batch(ctx, postgres.Query{SQL: "BEGIN READ WRITE"}, postgres.Query{SQL: briefLocks}, postgres.Query{SQL: "DISCARD SEQUENCES"},
			postgres.Query{SQL: setSQL, Args: []any{ids, last, called, exact, increments, !f.sole}}, postgres.Query{SQL: "COMMIT"})
		for _, m := range some {
			if err == nil {
				m.of.place(m.to.last, m.to.Called)
			}
		}
		return err
	})
}

// inBatches calls do with up to size items at a time, and returns one error or nil for each item. A batch that fails is split in
// half and retried, so that one bad item does not fail the rest.
func inBatches[T any](ctx context.Context, all []T, size int, do func([]T) error) []error {
	var try func(some []T, errs []error)
	try = func(some []T, errs []error) {
		err := do(some)
		if half := len(some) / 2; err != nil && half > 0 && ctx.Err() == nil {
			try(some[:half], errs[:half])
			try(some[half:], errs[half:])
			return
		}
		for i := range errs {
			errs[i] = err
		}
	}
	errs, turns := make([]error, len(all)), make(chan struct{}, atOnce)
	parallel.Errors(slices.Collect(slices.Chunk(all, size)), func(i int, some []T) error {
		turns <- struct{}{}
		defer func() { <-turns }()
		try(some, errs[i*size:][:len(some)])
		return nil
	})
	return errs
}
