package conflict

import (
	"time"

	"healer/internal/sql/keyset"
)

// This file draws conclusions from the returned node's WAL alone. If that node has not written a row since its history diverged
// from the survivors' (the fork), the difference must be a change by the survivors, even if their WAL is gone or a table rewrite
// has replaced the row's timestamp.

// Delivery knows which transactions each side has, and also how far the survivors have replicated from the returned node.
type Delivery interface {
	// Delivered returns the commit time of the last of that node's transactions that the survivors have; zero if it is unknown.
	Delivered() time.Time
}

// unchangedOnReturned reports whether the survivors have had the returned node's version, and that node's WAL goes back to the
// fork and shows no later write.
func (f *Fork) unchangedOnReturned(o Version) bool {
	if !o.Present || !f.walCovers(Returned, o) && !o.walSince(f.complete(Returned)) || f.missed(Survivors, o.Inserted) {
		return false
	}
	if f.knew(Survivors, o) {
		return true
	}
	// The write is too old to look up whether the survivors have it, but a later one has arrived over the same links, so this one
	// has too.
	links, knows := f.Ledger.(Delivery)
	return knows && !f.missed(Survivors, o.Write()) && o.before(keyset.MicrosOrUnknown(links.Delivered()))
}

// idleSince reports whether the returned node has not written the row since the given time: its WAL has no write of the row,
// and it committed nothing at all between that time and the start of its WAL.
func (f *Fork) idleSince(at time.Time, o Version) bool {
	unlogged := o.Present && !o.Dated() && o.LogSince != 0 && o.before(o.LogSince+1)
	return unlogged && f.Ledger.Idle(at, keyset.Time(o.LogSince))
}

// changedBySurvivors decides between versions whose timestamps do not show their order, if only the survivors can have changed
// the row.
func (s Situation) changedBySurvivors(o Version, theirs int) (d Verdict, found bool) {
	f, t := s.Fork, s.Versions[theirs]
	switch dated := t.Dated() || t.Absence == Logged; {
	case !dated:
		return s.keepVersion(theirs, OnlyChange), t.Present && !f.walCovers(Survivors, t) && !f.knew(Returned, t) && f.unchangedOnReturned(o)
	case !f.missed(Returned, t.Stamp), !f.unchangedOnReturned(o) && !f.idleSince(t.Stamp.Time(), o):
		return d, false
	case t.Present:
		return s.keepVersion(theirs, ByPolicy), true
	default:
		return s.deleteRow(t.Stamp, ByDeletion), true
	}
}
