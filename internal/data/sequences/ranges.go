package sequences

import (
	"context"
	"fmt"
	"math"
	"slices"

	"healer/internal/sql/schema"
)

// peer is the series that the same sequence has on another node.
type peer struct {
	node string
	series
}

// task works out which range and residue class of one sequence belong to the node.
type task struct {
	node   string
	values values
	own    series
	// peers is sorted by next value.
	peers []peer
	notes []string
	// adopted is set if the series has left the residue class of its START.
	adopted bool
}

func (t *task) note(format string, args ...any) {
	t.notes = append(t.notes, "sequence "+t.values.of.String()+" "+fmt.Sprintf(format, args...))
}

// rivals returns the peers whose residue class may overlap the node's.
func (t *task) rivals() []peer {
	return slices.DeleteFunc(slices.Clone(t.peers), func(p peer) bool { return !t.own.meets(p.series) })
}

// endAtRivals ends the node's series where the next rival's range begins. If that range was set only by RESTART or setval, its
// beginning shows only as a gap in the values in use. If there is no gap, the two nodes share one range.
func (t *task) endAtRivals(ctx context.Context) error {
	for _, p := range t.rivals() {
		if p.start > t.own.next && p.start <= p.next {
			t.own.last = min(t.own.last, p.start-1)
		}
	}
	for _, p := range t.rivals() {
		if p.next <= t.own.next || p.next > t.own.last {
			continue
		}
		found, err := t.endAtGap(ctx, p.next)
		if err != nil {
			return err
		}
		if found {
			t.note("is assumed to end at %d on %s, where the values of %s seem to begin: declare each node's range with ALTER SEQUENCE ... START",
				t.values.of.turn(t.own.last), t.node, p.node)
		}
	}
	return nil
}

// endAtGap looks for the widest gap in the values in use between the series' next value and before. If the gap is wide enough to
// separate two ranges, it makes the end of the gap the end of the series, and returns true.
func (t *task) endAtGap(ctx context.Context, before int64) (bool, error) {
	between := span{t.own.next, before}
	used, err := t.values.used(ctx, between, parts)
	if err != nil {
		return false, err
	}
	gap, found := t.own.widestGap(between, used)
	if found {
		t.own.last = gap.to - 1
	}
	return found, nil
}

// endAtFirstGap ends the series at the first wide gap in the values in use. It is used when a peer cannot be read, because any
// values beyond a gap may be in that peer's range.
func (t *task) endAtFirstGap(ctx context.Context) error {
	for {
		end, found, err := t.values.end(ctx, span{t.own.next, t.own.last})
		if found {
			found, err = t.endAtGap(ctx, end)
		}
		if !found {
			return err
		}
	}
}

// adopt handles a sequence that was recreated from another node's schema, and so has that node's range or residue class. It moves
// the series to the range or class that has values in the tables but belongs to no peer.
//
// It returns false if the sequence should be left alone. Inserts then fail at once with duplicate keys, which is better than
// causing conflicts later.
func (t *task) adopt(ctx context.Context) (bool, error) {
	rivals := t.rivals()
	twin := slices.IndexFunc(rivals, func(p peer) bool { return p.start == t.own.next })
	ranged := slices.ContainsFunc(rivals, func(p peer) bool { // STARTs less than a step apart are offsets, not ranges
		return distance(min(p.start, t.own.start), max(p.start, t.own.start)) >= t.own.step
	})
	switch {
	case ranged && twin >= 0:
		return t.adoptRange(ctx, rivals, rivals[twin].node)
	case !ranged && len(rivals) > 0 && t.own.step > 1:
		return true, t.adoptClass(ctx, rivals[0].node)
	}
	return true, nil
}

func (t *task) adoptRange(ctx context.Context, rivals []peer, twin string) (bool, error) {
	var vacant []span
	from := t.own.first
	for _, p := range append(rivals, peer{series: series{start: math.MaxInt64}}) {
		if from < p.start {
			used, err := t.values.used(ctx, span{from, min(p.start-1, t.own.last)}, 1)
			if err != nil {
				return false, err
			}
			vacant = append(vacant, used[:min(1, len(used))]...)
		}
		// Leave room after the peer's next value: its clients may have advanced the sequence since it was read.
		from = max(from, add(p.next, min(distance(p.next, math.MaxInt64)/t.own.step, margin*marginsLeft)*t.own.step))
	}
	if len(vacant) != 1 {
		t.note("uses the same range as on %s, and was not set; run on %s: ALTER SEQUENCE %s START ... RESTART ..., with a range that no other node uses",
			twin, t.node, schema.QuoteTable(t.values.of.TableName))
		return false, nil
	}
	t.own.next = vacant[0].from
	t.note("has the same START as on %s, and continues in the range that no other node uses; run on %s: ALTER SEQUENCE %s START %d",
		twin, t.node, schema.QuoteTable(t.values.of.TableName), t.values.of.turn(t.own.next))
	return true, nil
}

func (t *task) adoptClass(ctx context.Context, twin string) error {
	sample, err := t.values.sample(ctx)
	if err != nil {
		return err
	}
	vacant := map[uint64]int64{}
	for _, v := range sample {
		vacant[t.own.class(v)] = v
	}
	for _, p := range t.peers {
		delete(vacant, t.own.class(p.next))
	}
	free, ok := family{t.values.of, t.peers}.freeClass()
	switch {
	case len(vacant) == 1:
		for _, v := range vacant {
			t.own.next = v
		}
	case ok && free.step == t.own.step && t.own.step == uint64(PlacesFor(len(t.peers)+1)): //nolint:gosec // it is positive
		t.own.next = t.own.onto(t.own.next, free.start) // Healer itself sets this increment, so any free offset will do
	default:
		t.note("issues the same values on %s and %s, with increment %d; run on %[1]s: ALTER SEQUENCE %[4]s START ... RESTART WITH ..., so that each node has its own offset",
			t.node, twin, t.values.of.Increment, schema.QuoteTable(t.values.of.TableName))
		return nil
	}
	t.adopted = true
	return nil
}
