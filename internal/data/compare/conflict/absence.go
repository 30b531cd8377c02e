package conflict

import "healer/internal/sql/keyset"

// Return says why the rows of a node that has returned with a diverged history differ from those of the survivors.
type Return uint8

const (
	// NotAway means that the node may have lost transactions, as a promoted standby may.
	NotAway Return = iota
	// Away means that the node was only disconnected. It has lost nothing, and it is known exactly which of its transactions it
	// has not sent.
	Away
	// Deposed means that the node has lost nothing, but was the primary. Its successor has continued without the node's unsent
	// transactions.
	Deposed
)

// afterAbsence returns the verdict for a row of a node that was only disconnected, unless d is already based on the times of
// both sides' changes. It does not need the survivors' WAL: any difference that the returned node's own WAL does not explain
// was made by the survivors.
func (s Situation) afterAbsence(d Verdict, own, theirs int) (_ Verdict, found bool) {
	f, o, t := s.Fork, s.Versions[own], s.Versions[theirs]
	if f.Return == NotAway || !f.walCovers(Returned, o) {
		return d, false
	}
	unchanged := f.unchangedOnReturned(o) || !o.Present && (o.Absence == Unexplained || f.knew(Survivors, o))
	switch {
	case t.Present && unchanged && d.Winner != theirs:
		return s.keepVersion(theirs, OnlyChange), true
	case t.Present && unchanged:
		if d.Reason.Assumed() {
			d.Reason = NotReceived
		}
		return d, true
	case o.Present && !t.Present && t.Absence == Unexplained && !f.missed(Survivors, o.Inserted) && (unchanged || !o.Loaded):
		// The survivors had the row and deleted it. Even if the returned node has updated it since, replication would have
		// ended with the row deleted, in either order.
		return s.deleteRow(keyset.Stamp{At: s.afterLastWrite(), Author: s.Names[theirs]}, OnlyChange), true
	}
	return d, false
}
