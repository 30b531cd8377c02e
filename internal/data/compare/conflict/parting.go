package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// Parting is what the caller knows about a time for which the WAL is gone. Holder had every row written before At, and has
// since received changes from Author that the other nodes lack. So if their version is older than At, the difference is one of
// those changes.
type Parting struct {
	Holder, Author string
	// If At is keyset.Unknown, Holder had the rows regardless of when they were written or, if Times is set, the rows written
	// at those times. Times is sorted.
	At    int64
	Times []int64
	// Forked is when the nodes really diverged, if At was set earlier to be safe. The WAL must go back to Forked.
	Forked int64
	// Of restricts the parting to rows last written by that node. All restricts it to rows on which all of these nodes agree
	// with Holder.
	Of  string
	All []string
}

// explains reports whether the holder has had every version that differs from its own, and returns the holder's index. why is
// OnlyChange if the WAL of the other nodes confirms this, and otherwise AssumedChange.
func (p Parting) explains(s Situation) (holder int, why Reason, ok bool) {
	holder = slices.Index(s.Names, p.Holder)
	if holder < 0 {
		return 0, "", false
	}
	own := s.Versions[holder]
	if slices.ContainsFunc(p.All, func(name string) bool {
		i := slices.Index(s.Names, name)
		return i < 0 || own.differs(s.Versions[i])
	}) {
		return 0, "", false
	}
	why = OnlyChange
	for _, i := range where(s.Versions, own.differs) {
		if !p.covers(s.Versions[i]) || p.refuted(own, s.Versions[i]) {
			return 0, "", false
		}
		if !s.Versions[i].walSince(max(p.At, p.Forked)) {
			why = AssumedChange
		}
	}
	return holder, why, true
}

// covers reports whether the node Holder is known to have had this version of a row.
func (p Parting) covers(v Version) bool {
	switch {
	case !v.Present || p.Of != "" && v.Write().Author != p.Of:
		return false
	case p.At != keyset.Unknown:
		return v.before(p.At)
	default:
		_, among := slices.BinarySearch(p.Times, v.Stamp.At)
		return among || len(p.Times) == 0
	}
}

// refuted reports whether the holder's own WAL has a better explanation for why it lacks the row: it never received the row
// or, if the parting has no time, the row was removed by a deletion whose time is known.
func (p Parting) refuted(own, row Version) bool {
	if own.Absence == Logged {
		return p.At == keyset.Unknown
	}
	return !own.Present && own.Absence == Unexplained && row.Dated() && own.walSince(row.Stamp.At)
}

// deletedApart returns the verdict to delete a row that, according to a Parting, a node once had and now lacks.
func (s Situation) deletedApart() (d Verdict, found bool) {
	for _, p := range s.Partings {
		if i, why, ok := p.explains(s); ok && !s.Versions[i].Present && d.Reason != OnlyChange {
			d, found = s.deleteRow(keyset.Stamp{At: max(p.At, s.afterLastWrite()), Author: p.Author}, why), true
		}
	}
	return d, found
}

// writtenApart decides between versions whose order is unknown. A version wins if it is the only one that can have been
// written since the nodes diverged.
func (s Situation) writtenApart() Verdict {
	d := undecided(TimeUnknown)
	for _, p := range s.Partings {
		i, why, ok := p.explains(s)
		if !ok || p.At == keyset.Unknown || !s.Versions[i].Present || s.Versions[i].before(p.At) {
			continue
		}
		if d.Winner >= 0 && s.Versions[d.Winner].differs(s.Versions[i]) {
			return undecided(TimeUnknown)
		}
		d = s.keepVersion(i, why)
	}
	return d
}

// newSinceParting reports whether a node lacks a row because the row was written after the nodes diverged.
func (s Situation) newSinceParting(row, lack Version) bool {
	return slices.ContainsFunc(s.Partings, func(p Parting) bool {
		return p.At != keyset.Unknown && !row.before(p.At) && (row.Dated() || lack.walSince(max(p.At, p.Forked)))
	})
}
