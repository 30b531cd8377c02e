package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// Tally is a number of copies that no node need have: both sides of a fork may have added some.
type Tally struct {
	Copies int
	// From has, for each Side, its last write of a copy that the other side has missed. Copies are added under
	// that stamp, by which a later comparison knows them.
	From [2]keyset.Stamp
}

// stock has the copies of a row on one side of a fork.
type stock struct {
	// all counts them, own those that the other side has missed, given those that came from it since.
	all, own, given int
	last            keyset.Stamp
	// doubtful is set if the other side may not have had all of the rest.
	doubtful bool
}

// stock sorts the copies of a side; each of the lots was stored by one transaction.
func (f *Fork) stock(side Side, lots []Version) (s stock) {
	for _, lot := range lots {
		s.all += lot.Copies()
		switch {
		case lot.Dated() && f.missed(side.Other(), lot.Stamp):
			if s.own += lot.Copies(); lot.Stamp.After(s.last) {
				s.last = lot.Stamp
			}
		case lot.Dated() && f.missed(side, lot.Stamp):
			s.given += lot.Copies()
		case !f.knew(side.Other(), lot):
			s.doubtful = true
		case side == Survivors && f.Merged.IsZero() && !f.Lacks.IsZero() && !lot.before(f.complete(Returned)):
			s.doubtful = true // an UPDATE, perhaps, of a row that the returned node had missed
		}
	}
	return s
}

// countForked gives both sides the copies that either has added, and of their common ones those that neither has
// deleted. The result is the same once one side or both have been repaired.
func countForked(s Situation) Verdict {
	f, at := s.Fork, [2]int{slices.Index(s.Names, s.Fork.Node), -1}
	for i, v := range s.Versions {
		if i != at[Returned] && (at[Survivors] < 0 || v.Copies() > s.Versions[at[Survivors]].Copies()) {
			at[Survivors] = i
		}
	}
	o, t := f.stock(Returned, s.Lots[at[Returned]]), f.stock(Survivors, s.Lots[at[Survivors]])
	// What one side has stored by a repair, or has outside its ledger, looks like its own on both.
	twins := f.twins(s.Lots[at[Returned]], s.Lots[at[Survivors]])
	o.own, t.own = o.own-twins, t.own-twins
	ours, theirs := o.all-o.own-min(o.given, t.own), t.all-t.own-min(t.given, o.own)
	common, why := min(ours, theirs), OnlyChange
	switch {
	case ours == theirs, ours > theirs && f.onlyInserted(Survivors, s.Versions[at[Survivors]]), theirs > ours && f.onlyInserted(Returned, s.Versions[at[Returned]]):
		common, why = max(ours, theirs), NotReceived
	case ours > theirs && o.doubtful, theirs > ours && t.doubtful:
		common, why = max(ours, theirs), AssumedMissing
	case !f.Merged.IsZero(), f.reaches(Survivors, s.Versions[at[Survivors]]), ours > theirs && f.Return != NotAway:
	case ours > theirs:
		why = AssumedChange
	default:
		return undecided(DeletionUnknown)
	}
	copies := common + o.own + t.own
	if o.own == 0 || t.own == 0 {
		copies = min(copies, max(o.all, t.all)) // an initial copy of the table has brought rows without their stamps
	}
	return s.tally(Tally{Copies: copies, From: [2]keyset.Stamp{o.last, t.last}}, why)
}

// onlyInserted reports whether the log of a version's node shows that its side has removed no row since both were equal.
func (f *Fork) onlyInserted(side Side, v Version) bool {
	return v.InsertsSince != 0 && v.InsertsSince <= max(f.complete(side.Other()), keyset.MicrosOrUnknown(f.Merged))
}

// ConfirmLots is Confirm for the copies of a row on each node.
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

// twins counts the copies that both sides have of a transaction which each seems to have missed.
func (f *Fork) twins(ours, theirs []Version) (n int) {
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

// tally is the verdict for a number of copies. Its winner is a node that has as many, or else any that has the row.
func (s Situation) tally(t Tally, why Reason) Verdict {
	d := Verdict{
		Winner: -1, By: keyset.Stamp{At: max(s.afterAll(), s.Fork.complete(Returned))}, Reason: why, Tally: &t,
		Losers: where(s.Versions, func(v Version) bool { return v.Copies() != t.Copies }),
	}
	for i, v := range s.Versions {
		if t.Copies > 0 && v.Present && (d.Winner < 0 || v.Copies() == t.Copies) {
			d.Winner, d.By = i, s.Fork.writeOf(v)
		}
	}
	return d
}
