package conflict

import "healer/internal/data/keyset"

// Return says why the returned node of a fork has other rows than the survivors.
type Return uint8

const (
	// NotAway is a node that may have lost transactions, such as a promoted standby.
	NotAway Return = iota
	// Away is one that has lost nothing, and of whose transactions the Ledger knows exactly which it has not sent.
	Away
	// Deposed is one that has lost nothing, and was the primary. Its successor has gone on without what it had not sent.
	Deposed
)

// overruled reports whether nothing counts that only the returned node has. f may be nil.
func (f *Fork) overruled() bool { return f != nil && f.Return == Deposed && f.Merged.IsZero() }

// afterDeposal is the verdict for a row of a deposed primary.
func (s Situation) afterDeposal() (d Verdict, found bool) {
	if !s.Fork.overruled() {
		return d, false
	}
	if _, theirs, ok := s.sides(); ok {
		return s.chosen(theirs, ByPrimary), true
	}
	return d, false
}

// afterAbsence is the verdict for a row of a node that was only away, unless d rests on the times of both sides' changes. It needs
// no log of the survivors: what the node's own does not explain, they have done.
func (s Situation) afterAbsence(d Verdict, own, theirs int) (_ Verdict, found bool) {
	f, o, t := s.Fork, s.Versions[own], s.Versions[theirs]
	if f.Return == NotAway || !f.reaches(Returned, o) {
		return d, false
	}
	unchanged := f.unchangedOnReturned(o) || !o.Present && (o.Absence == Unexplained || f.knew(Survivors, o))
	switch {
	case t.Present && unchanged && d.Winner != theirs:
		return s.stands(theirs, OnlyChange), true
	case t.Present && unchanged:
		if d.Reason.Assumed() {
			d.Reason = NotReceived
		}
		return d, true
	case o.Present && !t.Present && t.Absence == Unexplained && !f.missed(Survivors, o.Inserted) && (unchanged || !o.Loaded):
		// They have had the row. If the node has updated it meanwhile, this is what replication would have come to in either order.
		return s.goes(keyset.Stamp{At: s.afterAll(), Author: s.Names[theirs]}, OnlyChange), true
	}
	return d, false
}
