package sequences

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"healer/internal/sql/schema"
	"healer/postgres"
)

const (
	// atRest is the safety margin for a sequence that was not seen to advance. PostgreSQL itself skips this many values after a
	// crash (SEQ_LOG_VALS in src/backend/commands/sequence.c).
	atRest = 32
	// haste is a safety factor: since it was last read, a sequence is assumed to have advanced this many times faster than its
	// highest recent rate.
	haste = 4
	// longestUnseen bounds the time for which a lost primary is assumed to have served after its sequences were last read.
	longestUnseen = 5 * time.Minute
	// topKeys is how many of a column's highest values are read, to tell outliers from values that the sequence has issued.
	topKeys = 20
	// probeWithin is how long a failover waits for the queries on indexed columns. probeEach is added for each sequence.
	probeWithin = 500 * time.Millisecond
	probeEach   = time.Millisecond
)

// guess estimates how far a sequence had advanced on an earlier primary that cannot be read.
type guess struct {
	move
	// from is the last known next value. steps is the safety margin, in increments, for the values that were issued since.
	from  int64
	steps uint64
	// blind is set if the sequence was never read on the earlier primary, so that its range there is unknown.
	blind bool
	keys  values
	// used holds the highest values in the sequence's indexed columns that are not below from.
	used []int64
	// logged holds the highest series values that the node's history has for its columns, in ascending order.
	logged []int64
	// stretches has the highest such value in each stretch of margin increments after from.
	stretches map[uint64]int64
}

// guessAt starts a guess for the sequence of m, given the number of predecessors on which it could not be read. It returns nil if
// no guess is needed.
func (h *handover) guessAt(m move, unread int) *guess {
	if unread == 0 || h.peers {
		return nil
	}
	own := m.of
	g := &guess{move: m, from: m.to.series().next, steps: max(atRest, uint64(own.Cache)), keys: h.keys(own)} //nolint:gosec // it is positive
	g.stretches = map[uint64]int64{}
	var seen *dial
	if h.primary != nil {
		seen = h.primary.all[own.TableName]
	}
	switch {
	case seen == nil || seen.readAt.IsZero():
		// Only an indexed column could show that the sequence was idle. Without one, add the full margin if the sequence may have
		// been used. That includes one that was missing when the primary was last read, because it was created since.
		g.blind = true
		if len(g.keys.holders) == 0 && (own.Called || !h.sole || h.primary != nil) {
			g.steps += margin
		}
	case keepsApart(own, seen):
		return nil
	default:
		if len(h.live) == 0 {
			g.move = h.follow(m, seen)
		}
		age := time.Since(seen.readAt)
		// Count from the primary's last known value even if this node's value is further: an earlier attempt may have applied
		// this same guess, and its margin must not be added twice.
		g.from = g.to.series().next
		if len(h.live) == 0 && age < longestUnseen && !own.Cycle {
			g.from = seen.series().next
		}
		g.steps += uint64(min(haste*seen.rate*(min(age, longestUnseen)+time.Second).Seconds(), math.MaxInt32))
	}
	// Each unread predecessor added a margin of its own before it accepted clients.
	g.steps *= uint64(unread) //nolint:gosec // it is positive
	return g
}

// probe reads the highest values in the sequences' indexed columns. It skips sequences that cycle, because their highest values
// may be from the previous cycle.
func (h *handover) probe(ctx context.Context, all []*guess) {
	const mostArguments = 100 // PostgreSQL's limit for a function call
	all = slices.DeleteFunc(slices.Clone(all), func(g *guess) bool { return len(g.keys.holders) == 0 || g.of.Cycle })
	ctx, cancel := context.WithTimeout(ctx, probeWithin+time.Duration(len(all))*probeEach)
	defer cancel()
	errs := inBatches(ctx, all, mostArguments, func(some []*guess) error {
		parts := make([]string, len(some))
		for i, g := range some {
			parts[i] = g.keysSQL()
		}
		var got [][]int64
		err := h.own.server.Tx(ctx, []string{"lock_timeout = '20ms'"}, func(tx postgres.Tx) error {
			return tx.QueryRow(ctx, "SELECT jsonb_build_array("+strings.Join(parts, ", ")+")", postgres.Simple).Scan(&got)
		})
		for i := range got {
			some[i].used = got[i]
		}
		return err
	})
	for i, err := range errs {
		if err != nil {
			all[i].steps += margin
			h.note(all[i].of, "was advanced by an extra margin, because the columns that use it cannot be read: %v", err)
		}
	}
}

// reach returns the highest value that counts as issued. Unless the range is nearly at its end, that is halfway through what
// remains, because no burst of inserts gets further.
func (g *guess) reach() int64 {
	s := g.of.usable()
	if s.short(g.from) {
		return s.last
	}
	return ahead(g.from, s.left(g.from)/2, s.step, s.last)
}

// keysSQL returns an expression for the highest values in the indexed columns.
func (g *guess) keysSQL() string {
	end, order := g.reach(), "DESC"
	if g.of.Increment < 0 {
		order = "ASC"
	}
	in := g.of.turnSpan(span{min(g.from, end), end})
	var parts []string
	for _, c := range g.keys.holders {
		parts = append(parts, fmt.Sprintf("(SELECT t.%[1]s::bigint FROM %[2]s t WHERE t.%[1]s BETWEEN '%[3]d'::bigint AND '%[4]d'::bigint ORDER BY t.%[1]s %[5]s LIMIT %[6]d)",
			postgres.Ident(c.Name), schema.QuoteTable(c.Table), in.from, in.to, order, topKeys))
	}
	return "ARRAY(" + strings.Join(parts, " UNION ALL ") + ")"
}

// lastUsed returns the highest value in the indexed columns. It ignores a few values that lie far from the rest, which are
// assumed to have been entered by hand.
func (g *guess) lastUsed() (int64, bool) {
	var used []int64
	for _, v := range g.used {
		v = g.of.turn(v)
		if v >= g.from {
			used = append(used, v)
		}
	}
	slices.Sort(used)
	if len(used) < topKeys {
		used = slices.Insert(used, 0, g.from)
	}
	step := g.of.series().step
	for i := len(used) - 1; i > 0; i-- {
		if distance(used[i-1], used[i])/step <= margin+g.steps {
			return used[i], true
		}
	}
	return used[len(used)-1], len(used) > topKeys || len(used) == topKeys && used[0] != g.from
}

// conclude returns the move that takes the sequence past every value that a predecessor may have issued.
func (h *handover) conclude(ctx context.Context, g *guess) move {
	s, from, steps := g.of.usable(), g.from, g.steps
	if end, found := g.lastUsed(); found {
		// With one writer, what was inserted lately is the primary's, however many rows before it are deleted.
		if g.blind && distance(from, end)/s.step > 2*margin && (!h.sole || len(g.logged) == 0) {
			end = g.loggedAfter(g.endOfOwnRange(ctx, end))
		}
		// Assume that as many rows were lost as have arrived since the sequence was last read.
		burst := distance(from, end) / s.step
		if g.blind {
			burst = min(burst, margin)
		}
		from, steps = ahead(end, 1, 1, math.MaxInt64), steps+burst
	}
	if g.of.Cycle && s.last == g.of.series().last {
		return g.around(min(steps, s.left(s.first)/10))
	}
	if most := s.left(from) / 10; steps > most {
		steps = most
		if s.nearlyUsedUp(from) {
			h.note(g.of, "is nearly used up, so it was advanced by only %d values: a value that a lost node has issued may be issued again", steps)
		}
	}
	return g.onTo(ahead(from, steps, s.step, math.MaxInt64))
}

// endOfOwnRange returns the last value in use before the first wide gap. Values beyond the gap may be in another node's range.
func (g *guess) endOfOwnRange(ctx context.Context, end int64) int64 {
	ctx, cancel := context.WithTimeout(ctx, probeWithin)
	defer cancel()
	t := task{values: g.keys, own: g.to.series()}
	t.own.last = end
	if t.endAtFirstGap(ctx) != nil {
		return end
	}
	own, found, err := t.values.end(ctx, span{g.from, t.own.last})
	switch {
	case err != nil:
		return end
	case !found:
		return g.from
	}
	return own
}

// around advances a CYCLE sequence by the given number of steps, wrapping around at its end.
func (g *guess) around(steps uint64) move {
	s, m := g.to.series(), g.move
	if s.next <= s.last {
		if steps <= s.left(s.next) {
			return m.onTo(ahead(s.next, steps, s.step, s.last))
		}
		steps -= s.left(s.next) + 1
	}
	m.to.place(m.to.turn(ahead(s.first, steps, s.step, s.last)), false)
	m.exact = true
	return m
}
