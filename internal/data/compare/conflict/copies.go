package conflict

import (
	"slices"
	"strconv"
)

// Copies is how often a node has a row of a table without a key. There the digest of a version is that
// number, and its stamp that of the latest copy.
func (v Version) Copies() int {
	n, err := strconv.Atoi(v.Digest)
	if err != nil {
		return 0 // it has none
	}
	return n
}

// Count is Decide for a table without a key. All nodes get the largest number of copies or, if a
// deletion is later than these, the smallest.
func Count(s Situation) Verdict { return s.orChosen(count) }

func count(s Situation) Verdict {
	if s.Fork != nil {
		return countForked(s)
	}
	byCopies := func(a, b Version) int { return a.Copies() - b.Copies() }
	most, least := slices.MaxFunc(s.Versions, byCopies), slices.MinFunc(s.Versions, byCopies)
	switch deletion := s.Touch.Tombstone; {
	case deletion == nil:
	case !most.Comparable(deletion.At):
		return undecided(TimeUnknown)
	case !deletion.After(most.Stamp):
	case least.Present:
		d := s.stands(slices.Index(s.Versions, least), ByDeletion)
		d.By = *deletion
		return d
	default:
		return s.goes(*deletion, ByDeletion)
	}
	if gone, ok := s.deletedApart(); ok {
		return gone
	}
	why := AssumedMissing
	if s.Watched || s.newSinceParting(most, least) {
		why = NotReceived
	}
	return s.stands(slices.Index(s.Versions, most), why)
}
