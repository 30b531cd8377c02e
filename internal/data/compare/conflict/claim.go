package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// claim ranks a write. The higher rank wins; in the same rank the later write, or the
// earlier one if first is set.
type claim struct {
	rank int
	keyset.Stamp
	first bool
	// as is the write by whose time it is ranked: itself or, by so many places behind, one that has followed it.
	as     keyset.Stamp
	behind int
}

func (c claim) beats(o claim) bool {
	switch {
	case c.rank != o.rank:
		return c.rank > o.rank
	case c.first && c.as.At != o.as.At:
		return o.as.After(c.as)
	case c.as != o.as:
		return c.as.After(o.as)
	case c.behind != o.behind:
		return c.behind < o.behind
	default:
		return c.After(o.Stamp)
	}
}

// claimOf returns the claim of a write with that rank.
func (r Resolution) claimOf(rank int, s keyset.Stamp) claim {
	return claim{rank: rank, Stamp: s, as: s, first: r == FirstUpdateWins}
}

// beats compares two existing versions. If both come from the same write, the one whose
// survivor has received more wins. One of an unknown time loses against all others.
func (r Resolution) beats(s Situation, i, j int) bool {
	a, b := r.claim(s, i), r.claim(s, j)
	switch x, y := s.received(i), s.received(j); {
	case a != b:
		return a.beats(b)
	case x != y:
		return x > y
	default:
		return s.Names[i] < s.Names[j]
	}
}

// received ranks a survivor by how much of the data in its version it must have received.
//
// An UPDATE is sent without the TOASTed values that it did not change
// (src/backend/replication/pgoutput/pgoutput.c, LOGICALREP_COLUMN_UNCHANGED), and the
// node that applies it keeps its own. On a laggard, which lacks the gap and skipped
// changes of its rows, these values may be old: then one write, with one author and one
// time, has different contents. The source has the gap and all that followed, as the lost
// node does, so it ranks first. The author of the write is next: it has what it wrote,
// but may have written it as a laggard.
func (s Situation) received(i int) (rank int) {
	if slices.Contains(s.Sources, s.Names[i]) {
		rank = 2
	}
	if s.Names[i] == s.Versions[i].Write().Author {
		rank++
	}
	return rank
}

// claim returns the claim of a survivor's version. All versions of one write have the
// same claim.
func (r Resolution) claim(s Situation, i int) claim {
	v := s.Versions[i].Write()
	home := slices.Index(s.Names, v.Author)
	return r.inOrder(s, r.claimOf(r.rank(s, v, home >= 0 && s.Versions[home].Write() == v), v))
}

// rank ranks a write by its author. home is set if the version still exists on its
// author's own node.
//
// Under ApplyRemote and FirstUpdateWins every survivor has overwritten its rows with F's
// changes. So a survivor that still has its own version wrote it after it had F's change:
// that is no conflict. Of other nodes' versions this is not known.
func (r Resolution) rank(s Situation, by keyset.Stamp, home bool) int {
	remote := s.InGap(by)
	switch r.OrDefault() {
	case ApplyRemote:
		switch {
		case remote:
			return 1
		case home:
			return 2
		}
	case FirstUpdateWins:
		switch {
		case home && !remote:
			return 2 // it was written over the first one
		case by.At != keyset.Unknown:
			return 1
		}
	case KeepLocal:
		if !remote && by.At != keyset.Unknown {
			return 1
		}
	}
	return 0
}

// Prefers reports whether a write wins against that of another row with the same unique
// value. The situation is that of the first row.
func (r Resolution) Prefers(s Situation, write, other keyset.Stamp) bool {
	return r.claimOf(r.rank(s, write, false), write).beats(r.claimOf(r.rank(s, other, false), other))
}
