package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// Parting is what a caller knows where a log is gone: Holder has had every row that was written before
// At, and since then changes of Author that the others lack. So if the others' version is older, the
// difference is one of these changes.
type Parting struct {
	Holder, Author string
	// At is touch.Unknown if Holder has had the rows whenever they were written or, if there are Times,
	// which are sorted, those that were written then.
	At    int64
	Times []int64
	// Forked is when the nodes really parted, if At is earlier out of caution. Logs have to reach back to it.
	Forked int64
	// Of restricts it to rows that this node wrote last, All to rows that all these nodes have as Holder
	// does.
	Of  string
	All []string
}

// explains returns the index of the holder if it has had every version that differs from its own, and
// whether the logs of their nodes confirm that.
func (p Parting) explains(s Situation) (holder int, why Reason, ok bool) {
	if holder = slices.Index(s.Names, p.Holder); holder < 0 {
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
		if !s.Versions[i].logs(max(p.At, p.Forked)) {
			why = AssumedChange
		}
	}
	return holder, why, true
}

// covers reports whether the holder has had a version.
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

// refuted reports whether the holder's own log knows better why it lacks a row: it never got it or, where
// the parting has no time, lost it by a deletion of which the time is known.
func (p Parting) refuted(own, row Version) bool {
	if own.Absence == Logged {
		return p.At == keyset.Unknown
	}
	return !own.Present && own.Absence == Unexplained && row.Dated() && own.logs(row.Stamp.At)
}

// deletedApart is the verdict for a row that a node has had and lacks.
func (s Situation) deletedApart() (d Verdict, found bool) {
	for _, p := range s.Partings {
		if i, why, ok := p.explains(s); ok && !s.Versions[i].Present && d.Reason != OnlyChange {
			d, found = s.goes(keyset.Stamp{At: max(p.At, s.afterAll()), Author: p.Author}, why), true
		}
	}
	return d, found
}

// writtenApart is the verdict for versions whose order is not known: one stands if it alone may have
// been written since the nodes parted.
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
		d = s.stands(i, why)
	}
	return d
}

// newSinceParting reports whether a node lacks a row because that was written after the nodes had parted.
func (s Situation) newSinceParting(row, lack Version) bool {
	return slices.ContainsFunc(s.Partings, func(p Parting) bool {
		return p.At != keyset.Unknown && !row.before(p.At) && (row.Dated() || lack.logs(max(p.At, p.Forked)))
	})
}
