package conflict

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"healer/internal/sql/keyset"
)

// rewritten is a version after a rewrite of its table at that time: only a log still dates it.
func (b *branch) rewritten(key int, since, at int64) Version {
	v := b.version(key, since)
	switch {
	case !v.Present || since != 0 && v.Stamp.At >= since:
	case since != 0:
		v.Dating, v.Stamp = AtLatest, keyset.Stamp{At: since}
	default:
		v.Dating, v.Stamp = Unconfirmed, keyset.Stamp{At: at}
	}
	return v
}

// Whatever was rewritten, and wherever the logs begin: an agent's decision never loses a row that only the returned node has
// changed, and it needs no person for a row that the returned node's log shows not to have been written there.
func TestTheReturnedNodesLogIsEvidence(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4000) {
		rng := rand.New(rand.NewPCG(seed, 3)) //nolint:gosec // repeatable
		h := newHistories(rng)
		begins := []int64{0, h.forked, h.promoted, h.now() + 1}
		logs, rewrites := [2]int64{begins[rng.IntN(4)], begins[rng.IntN(4)]}, [2]bool{rng.IntN(2) == 0, rng.IntN(2) == 0}
		for key := range forkKeys {
			var both [2]Version
			for side, b := range h.sides {
				both[side] = b.version(key, logs[side])
				if rewrites[side] {
					both[side] = b.rewritten(key, logs[side], h.now()+2+int64(side))
				}
			}
			o, theirs := both[Returned], both[Survivors]
			if !o.Present || !o.differs(theirs) {
				continue
			}
			d := LastUpdateWins.Decide(Situation{
				Names: []string{"n1", "n2"}, Versions: both[:], Touch: &keyset.Row{}, Strict: true,
				Fork: &Fork{Node: "n1", Ledger: h, Lacks: keyset.Time(h.forked), Wrote: keyset.Time(h.promoted)},
			})
			changed := func(side Side) bool {
				return slices.ContainsFunc(h.sides[side].log, func(c commit) bool { return c.key == key && !slices.Contains(h.sides[side.Other()].log, c) })
			}
			fault := ""
			switch {
			case d.Reason.Undecided() && !changed(Returned) && logs[Returned] == h.forked && o.before(h.forked+1) && h.forked < h.promoted:
				fault = "no decision despite the log"
			case d.Reason.Undecided():
			case !changed(Returned) && d.Winner == 0:
				fault = "the survivors' change is lost"
			case h.sides[Returned].rows[key].At > h.lastOf(Survivors, key) && d.Winner != 0:
				fault = "the returned node's later change is lost"
			}
			if fault != "" {
				t.Fatalf("seed %d, key %d, logs %v, rewrites %v, fork %d to %d: %s: %+v", seed, key, logs, rewrites, h.forked, h.promoted, fault, d)
			}
		}
	}
}

// lastOf is the time of a side's last change of a row.
func (h *histories) lastOf(side Side, key int) (at int64) {
	for _, c := range h.sides[side].log {
		if c.key == key {
			at = max(at, c.At)
		}
	}
	return at
}

// shortLedger remembers no transaction before 100. Since then the survivors have had those of n1 at these times.
type shortLedger struct{ sent, unsent []int64 }

func (l shortLedger) Had(side Side, _ string, at time.Time) (had, known bool) {
	micros := keyset.Micros(at)
	return slices.Contains(l.sent, micros) || side == Returned && slices.Contains(l.unsent, micros), micros >= 100
}

func (l shortLedger) Idle(from, to time.Time) bool {
	return !slices.ContainsFunc(slices.Concat(l.sent, l.unsent), func(at int64) bool { return keyset.Micros(from) <= at && at <= keyset.Micros(to) })
}

func (l shortLedger) Delivered() time.Time {
	if len(l.sent) == 0 {
		return time.Time{}
	}
	return keyset.Time(slices.Max(l.sent))
}

// n1 lacks what was committed from 200 on, and it is not known since when the others lack its writes.
func TestUnchangedOnTheReturnedNode(t *testing.T) {
	t.Parallel()
	written := func(when, since int64) Version {
		return Version{Present: true, Digest: "own", Stamp: at(when, "n1"), LogSince: since}
	}
	rewritten := Version{Present: true, Digest: "own", Dating: AtLatest, Stamp: keyset.Stamp{At: 300}, LogSince: 300}
	gone, updated := Version{LogSince: 250}, Version{Present: true, Digest: "theirs", Stamp: at(210, "n2"), LogSince: 150}
	for name, c := range map[string]struct {
		own, theirs Version
		ledger      shortLedger
		why         Reason
	}{
		"an old row, and later writes have arrived":  {written(50, 150), gone, shortLedger{sent: []int64{120}}, OnlyChange},
		"an old row, and nothing shows an arrival":   {written(50, 150), gone, shortLedger{}, DeletionUnknown},
		"its own write has not arrived":              {written(110, 150), gone, shortLedger{sent: []int64{120}, unsent: []int64{110}}, DeletionUnknown},
		"its log begins after the fork":              {written(120, 220), gone, shortLedger{sent: []int64{120}}, DeletionUnknown},
		"the survivors' log has no deletion":         {written(120, 150), Version{LogSince: 150}, shortLedger{sent: []int64{120}}, DeletionUnknown},
		"rewritten, and idle until its log began":    {rewritten, updated, shortLedger{unsent: []int64{205, 310}}, ByPolicy},
		"rewritten, and at work before its log":      {rewritten, updated, shortLedger{unsent: []int64{290}}, TimeUnknown},
		"rewritten, idle, and deleted by the others": {rewritten, Version{Absence: Logged, Stamp: at(210, "n2")}, shortLedger{}, ByDeletion},
	} {
		d := LastUpdateWins.Decide(Situation{
			Names: []string{"n1", "n2"}, Versions: []Version{c.own, c.theirs}, Touch: &keyset.Row{}, Strict: true,
			Fork: &Fork{Node: "n1", Ledger: c.ledger, Lacks: keyset.Time(200)},
		})
		if d.Reason != c.why || !d.Reason.Undecided() && !slices.Equal(d.Losers, []int{0}) {
			t.Errorf("%s: %+v, want %s", name, d, c.why)
		}
	}
}
