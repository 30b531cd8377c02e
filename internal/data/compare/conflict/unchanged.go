package conflict

import (
	"time" //nolint:depguard // callers give times in this type; no clock is read

	"healer/internal/data/keyset"
)

// What follows from the returned node's log alone: if that node has not written a row since the fork, the difference is a
// change of the survivors, also if their logs are gone or a rewrite has taken the row's timestamp.

// Delivery is a Ledger that also knows how far the survivors have followed the returned node.
type Delivery interface {
	// Delivered is the time of the node's last transaction that they have; zero if none is known.
	Delivered() time.Time
}

// unchangedOnReturned reports whether the survivors have had the returned node's version, and its log, which reaches back
// to the fork, vouches that there is no later one.
func (f *Fork) unchangedOnReturned(o Version) bool {
	if !o.Present || !f.reaches(Returned, o) && !o.logs(f.complete(Returned)) || f.missed(Survivors, o.Inserted) {
		return false
	}
	if f.knew(Survivors, o) {
		return true
	}
	// The write is older than the ledger, but a later one has come over the same links.
	links, knows := f.Ledger.(Delivery)
	return knows && !f.missed(Survivors, o.Write()) && o.before(keyset.MicrosOrUnknown(links.Delivered()))
}

// idleSince reports whether the returned node has not written a row after a time: its log has no write of the row, and it
// has committed nothing at all between that time and the beginning of the log.
func (f *Fork) idleSince(at time.Time, o Version) bool {
	unlogged := o.Present && !o.Dated() && o.LogSince != 0 && o.before(o.LogSince+1)
	return unlogged && f.Ledger.Idle(at, keyset.Time(o.LogSince))
}

// changedBySurvivors is the verdict for versions whose times do not show their order, if only the survivors can have
// changed the row.
func (s Situation) changedBySurvivors(o Version, theirs int) (d Verdict, found bool) {
	f, t := s.Fork, s.Versions[theirs]
	switch dated := t.Dated() || t.Absence == Logged; {
	case !dated:
		return s.stands(theirs, OnlyChange), t.Present && !f.reaches(Survivors, t) && !f.knew(Returned, t) && f.unchangedOnReturned(o)
	case !f.missed(Returned, t.Stamp), !f.unchangedOnReturned(o) && !f.idleSince(t.Stamp.Time(), o):
		return d, false
	case t.Present:
		return s.stands(theirs, ByPolicy), true
	default:
		return s.goes(t.Stamp, ByDeletion), true
	}
}
