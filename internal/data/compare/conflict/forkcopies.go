package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// Tally is the number of copies that all nodes are to have of a row without a key. It may be more than any node has now, because
// both the returned node and the survivors may have added copies since their histories diverged (the fork).
type Tally struct {
	Copies int
	// From holds, for each Side, its last write of a copy that the other side has missed. Copies are added with that stamp, so
	// that a later comparison recognises them.
	From [2]keyset.Stamp
}

// sideCopies counts the copies of a row on one side of a fork.
type sideCopies struct {
	// all is the total. own are those that the other side has missed, and given those received from the other side since the fork.
	all, own, given int
	last            keyset.Stamp
	// doubtful is set if the other side may never have had some of the remaining copies.
	doubtful bool
}

// sideCopies classifies the copies on one side. Each element of lots is the copies stored by one transaction.
func (f *Fork) sideCopies(side Side, lots []Version) (s sideCopies) {
	for _, lot := range lots {
		s.all += lot.Copies()
		switch {
		case lot.Dated() && f.missed(side.Other(), lot.Stamp):
			s.own += lot.Copies()
			if lot.Stamp.After(s.last) {
				s.last = lot.Stamp
			}
		case lot.Dated() && f.missed(side, lot.Stamp):
			s.given += lot.Copies()
		case !f.knew(side.Other(), lot):
			s.doubtful = true
		case side == Survivors && f.Merged.IsZero() && !f.Lacks.IsZero() && !lot.before(f.complete(Returned)):
			s.doubtful = true // possibly an UPDATE of a row that the returned node had missed
		}
	}
	return s
}

// countForked gives both sides the copies that either has added, plus those of their common copies that neither has deleted.
// The result stays the same after one side or both have been repaired.
func countForked(s Situation) Verdict {
	f, at := s.Fork, [2]int{slices.Index(s.Names, s.Fork.Node), -1}
	for i, v := range s.Versions {
		if i != at[Returned] && (at[Survivors] < 0 || v.Copies() > s.Versions[at[Survivors]].Copies()) {
			at[Survivors] = i
		}
	}
	o, t := f.sideCopies(Returned, s.Lots[at[Returned]]), f.sideCopies(Survivors, s.Lots[at[Survivors]])
	// Copies that a repair has stored, or of which it is unknown which side has their transaction, look on both sides as if that
	// side had added them.
	copiesOnBothSides := f.copiesOnBothSides(s.Lots[at[Returned]], s.Lots[at[Survivors]])
	o.own, t.own = o.own-copiesOnBothSides, t.own-copiesOnBothSides
	ours, theirs := o.all-o.own-min(o.given, t.own), t.all-t.own-min(t.given, o.own)
	common, why := min(ours, theirs), OnlyChange
	switch {
	case ours == theirs, ours > theirs && f.onlyInserted(Survivors, s.Versions[at[Survivors]]), theirs > ours && f.onlyInserted(Returned, s.Versions[at[Returned]]):
		common, why = max(ours, theirs), NotReceived
	case ours > theirs && o.doubtful, theirs > ours && t.doubtful:
		common, why = max(ours, theirs), AssumedMissing
	case !f.Merged.IsZero(), f.walCovers(Survivors, s.Versions[at[Survivors]]), ours > theirs && f.Return != NotAway:
	case ours > theirs:
		why = AssumedChange
	default:
		return undecided(DeletionUnknown)
	}
	copies := common + o.own + t.own
	if o.own == 0 || t.own == 0 {
		copies = min(copies, max(o.all, t.all)) // an initial table copy has brought rows without their stamps
	}
	return s.tally(Tally{Copies: copies, From: [2]keyset.Stamp{o.last, t.last}}, why)
}

// onlyInserted reports whether the WAL of v's node shows that its side has removed no row of the table since the two sides
// were last equal.
func (f *Fork) onlyInserted(side Side, v Version) bool {
	return v.InsertsSince != 0 && v.InsertsSince <= max(f.complete(side.Other()), keyset.MicrosOrUnknown(f.Merged))
}

// ConfirmLots is Confirm for a row without a key. lots holds each node's copies, grouped by the transaction that stored them.
func ConfirmLots(lots [][]Version) {
	nodes := map[keyset.Stamp][]int{}
	for at, all := range lots {
		for _, lot := range all {
			if lot.Dating != AtLatest && lot.Stamp.Author != "" && !slices.Contains(nodes[lot.Stamp], at) {
				nodes[lot.Stamp] = append(nodes[lot.Stamp], at)
			}
		}
	}
	for _, all := range lots {
		for i, lot := range all {
			if lot.Dating == Unconfirmed && len(nodes[lot.Stamp]) > 1 {
				all[i].Dating = Exact
			}
		}
	}
}

// copiesOnBothSides counts the copies that both sides have from transactions which, according to Fork.Ledger, both have missed.
func (f *Fork) copiesOnBothSides(ours, theirs []Version) (n int) {
	left := map[keyset.Stamp]int{}
	for _, lot := range ours {
		if lot.Dated() && f.missed(Returned, lot.Stamp) && f.missed(Survivors, lot.Stamp) {
			left[lot.Stamp] += lot.Copies()
		}
	}
	for _, lot := range theirs {
		if both := min(left[lot.Stamp], lot.Copies()); lot.Dated() {
			n, left[lot.Stamp] = n+both, left[lot.Stamp]-both
		}
	}
	return n
}

// tally returns the verdict that all nodes get t.Copies copies. The winner is a node that already has that many or, failing
// that, any node that has the row.
func (s Situation) tally(t Tally, why Reason) Verdict {
	d := Verdict{
		Winner: -1, By: keyset.Stamp{At: max(s.afterLastWrite(), s.Fork.complete(Returned))}, Reason: why, Tally: &t,
		Losers: where(s.Versions, func(v Version) bool { return v.Copies() != t.Copies }),
	}
	for i, v := range s.Versions {
		if t.Copies > 0 && v.Present && (d.Winner < 0 || v.Copies() == t.Copies) {
			d.Winner, d.By = i, s.Fork.writeOf(v)
		}
	}
	return d
}
