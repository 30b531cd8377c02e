package sequences

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
)

// sharing says whether two nodes draw from one range, where their definitions do not.
type sharing int

const (
	unknownRange sharing = iota
	oneRange
	ownRanges
)

// move is where an own sequence is to go.
type move struct {
	of *dial
	// to is a copy of it, with the new value.
	to dial
	// exact is set if it may go back, or leave its residue class.
	exact bool
}

func stay(own *dial) move { return move{of: own, to: *own} }

func (m move) moves() bool { return m.to.Next != m.of.Next || m.to.last != m.of.last && m.to.Called }

// onTo lets the sequence go on with its first value from next on, unless it is further. If it has none, it is used up.
func (m move) onTo(next int64) move {
	s := m.to.series()
	if next <= s.next || s.next > s.last {
		return m
	}
	steps := (distance(s.next, next) - 1) / s.step
	m.to.place(m.to.turn(ahead(s.next, steps, s.step, s.last)), true)
	return m
}

// sameAs reports whether both are defined alike, as far as that decides which numbers they give.
func (q *sequence) sameAs(o *sequence) bool {
	return q.Start == o.Start && q.Increment == o.Increment && q.Min == o.Min && q.Max == o.Max
}

// keepsApart reports whether the node has a range of its own, in which the other gives no numbers.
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

// follow extends a move to the value that the sequence has on another node.
func (f *Follower) follow(m move, theirs *dial) move {
	own := m.of
	if keepsApart(own, theirs) {
		return m
	}
	s, t := m.to.series(), theirs.series()
	// Where all nodes are written to, each node's offset may come only from the sequence's current value.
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

// findSharing looks for ranges that were set only by RESTART or setval, as a gap in the values shows them. Two nodes that were
// once close to each other share their range.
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

// setSQL sets sequences to a last_value and is_called. Unless a move is exact it never goes back, although nothing
// locks out nextval: where clients may be drawing ($6) and the way is short, the values between are drawn instead.
const setSQL = `SELECT count(CASE WHEN exact OR steps IS NULL THEN setval(q, v, called)
		WHEN steps > 1000 OR NOT $6 AND steps > 0 THEN setval(q, v, called)
		ELSE (SELECT count(n) FROM (SELECT nextval(q) FROM generate_series(1, steps - (NOT called)::int)) drawn(n)) END)
	FROM unnest($1::bigint[]::oid[]::regclass[], $2::bigint[], $3::boolean[], $4::boolean[], $5::bigint[]) m(q, v, called, exact, increment),
		LATERAL (SELECT div(v::numeric - pg_sequence_last_value(q), increment) OFFSET 0) s(steps)`

// set makes the moves, and returns the error of each.
func (f *Follower) set(ctx context.Context, moves []move) []error {
	return inBatches(ctx, moves, perTransaction, func(some []move) error {
		var ids, last, increments []int64
		var called, exact []bool
		for _, m := range some {
			ids, last, increments = append(ids, int64(m.of.OID)), append(last, m.to.last), append(increments, m.of.Increment)
			called, exact = append(called, m.to.Called), append(exact, m.exact)
		}
		// The server may be read-only for clients. Values that the session has cached would be drawn without moving anything.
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

// inBatches calls do for so many items at a time, and returns the error of each item. A batch that fails is halved,
// so that one item does not stop the others.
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
