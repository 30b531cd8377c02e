package conflict

import (
	"slices"
	"strconv"
)

// Copies returns how many copies of a row the node has, in a table without a key. For such a table the Digest of a version is
// that number, and its Stamp is that of the latest copy.
func (v Version) Copies() int {
	n, err := strconv.Atoi(v.Digest)
	if err != nil {
		return 0 // the node has no copy
	}
	return n
}

// Count is Decide for a table without a key. All nodes get the largest number of copies that any node has or, if there is a
// later deletion, the smallest.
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
		d := s.keepVersion(slices.Index(s.Versions, least), ByDeletion)
		d.By = *deletion
		return d
	default:
		return s.deleteRow(*deletion, ByDeletion)
	}
	if gone, ok := s.deletedApart(); ok {
		return gone
	}
	why := AssumedMissing
	if s.Watched || s.newSinceParting(most, least) {
		why = NotReceived
	}
	return s.keepVersion(slices.Index(s.Versions, most), why)
}
