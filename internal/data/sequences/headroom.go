package sequences

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/postgres"
)

// fewOutliers is the most values beyond a wide gap that count as outliers, that is, as entered by hand. If there are more, they
// are assumed to come from the sequence, and the gap from the deletion of older rows.
const fewOutliers = 1000

// nextFree returns the value that the series should issue next, or an error if its range is used up.
func (t *task) nextFree(ctx context.Context) (int64, error) {
	q, whole := t.values.of, t.own
	cycles := q.Cycle && t.own.last == q.series().last
	next, ok, err := t.beyondUsed(ctx)
	if err == nil && !ok && cycles {
		t.own.next = t.own.first // as nextval does
		next, ok, err = t.beyondUsed(ctx)
		if !ok {
			next, ok = whole.next, true
		}
	}
	switch {
	case err != nil, cycles:
		return next, err
	case !ok:
		return 0, fmt.Errorf("the sequence's range, which ends at %d on %s, is used up; to extend it, run %s", q.turn(whole.last), t.node, t.widen(whole))
	case t.own.last < whole.last:
		t.note("was kept short of %d on %s: the values from there on seem to have been inserted by hand, and skipping them would leave few values. "+
			"If the sequence did issue them, move it past them with setval, and extend its range %s", q.turn(t.own.last+1), t.node, t.widen(whole))
	case whole.nearlyUsedUp(next):
		t.note("is nearly used up on %s, with %d values left; to extend its range, run %s", t.node, whole.left(next)+1, t.widen(whole))
	}
	return next, nil
}

// nearlyUsedUp reports whether less than a tenth of the series remains after the given value.
func (s series) nearlyUsedUp(at int64) bool { return s.left(at) < s.left(s.start)/10 }

// beyondUsed returns the value with which the series can safely continue after the values in use, ignoring outliers. It returns
// false if the series ends before that value.
func (t *task) beyondUsed(ctx context.Context) (int64, bool, error) {
	end, found, err := t.endBeforeOutliers(ctx)
	if found && t.own.step > 1 && t.own.short(end) && t.own.nearlyUsedUp(end) {
		// The values near the end may be those of a peer that has used up its own residue class. Look at this node's class only.
		end, found, err = t.values.endOfClass(ctx, t.own)
	}
	if !found {
		return t.own.next, t.own.next <= t.own.last, err
	}
	next, ok := t.own.beyond(end)
	return next, ok && next <= t.own.last, nil
}

// endBeforeOutliers ends the series below any outliers, and returns the last value in use below them; false if there is none.
// Outliers lie above an unused gap that has more values than the range has left above them, like an id of 2147483000 in a serial
// column whose sequence is at 50.
func (t *task) endBeforeOutliers(ctx context.Context) (int64, bool, error) {
	for {
		end, found, err := t.values.end(ctx, span{t.own.first, t.own.last})
		if !found || end <= t.own.next || distance(t.own.next, end) <= distance(end, t.own.last) {
			return end, found, err
		}
		ahead := span{t.own.next, end}
		used, err := t.values.used(ctx, ahead, parts)
		if err != nil {
			return 0, false, err
		}
		gap, _ := t.own.widestGap(ahead, used)
		if free := distance(gap.from, gap.to) / t.own.step; free < 2 || free <= t.own.left(end) {
			return end, true, nil
		}
		if own, err := t.gave(ctx, span{gap.to, end}); err != nil || own {
			return end, err == nil, err
		}
		t.own.last = gap.to - 1
	}
}

// gave reports whether the values beyond a wide gap should count as the sequence's most recent values, and not as outliers. For a
// sequence that cycles they never do: they are from its previous cycle.
func (t *task) gave(ctx context.Context, beyond span) (bool, error) {
	switch {
	case t.values.of.Cycle:
		return false, nil
	case slices.ContainsFunc(t.peers, func(p peer) bool { return p.next > beyond.from && p.next <= t.own.last }):
		return true, nil
	case t.own.short(beyond.to) && !t.own.short(t.own.next):
		return false, nil // wherever they came from, advancing past them would soon exhaust the sequence
	}
	return t.values.exceed(ctx, beyond, fewOutliers)
}

// widen returns advice for the operator on how to give a series more values.
func (t *task) widen(s series) string {
	q := t.values.of
	switch {
	case s.last < q.usable().last:
		return fmt.Sprintf("on %s: ALTER SEQUENCE %s START ... RESTART, in a range that no other node has", t.node, schema.QuoteTable(q.TableName))
	case s.last < q.limit() || q.limit() == math.MaxInt64:
		bound := "MAXVALUE"
		if q.Increment < 0 {
			bound = "MINVALUE"
		}
		return fmt.Sprintf("on %s: ALTER SEQUENCE %s %s ..., without overlapping the other nodes' ranges", t.node, schema.QuoteTable(q.TableName), bound)
	}
	var sql []string
	for _, c := range q.Columns {
		if c.Plain && c.Max < math.MaxInt64 {
			sql = append(sql, fmt.Sprintf("ALTER TABLE %s ALTER %s TYPE bigint;", schema.QuoteTable(c.Table), postgres.Ident(c.Name)))
		}
	}
	return "on every node: " + strings.Join(append(sql, "ALTER SEQUENCE "+schema.QuoteTable(q.TableName)+" AS bigint"), " ")
}
