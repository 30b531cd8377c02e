package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// claim is the priority of a write in a conflict. The higher rank wins. Within a rank the later write wins, or the earlier one
// if first is set.
type claim struct {
	rank int
	keyset.Stamp
	first bool
	// as is the stamp by which the write is ordered. Normally that is its own. If its clock contradicts the proved order, it
	// is the stamp of a write that followed it, and behind says how many places behind that write it ranks. See inOrder.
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

// claimOf returns the priority in a conflict (the claim) of the write with the stamp s and the given rank.
func (r Resolution) claimOf(rank int, s keyset.Stamp) claim {
	return claim{rank: rank, Stamp: s, as: s, first: r == FirstUpdateWins}
}

// beats reports whether version i wins against version j; both exist. If they come from the same write, the one whose node has
// received more wins. A version without a known time loses against all others.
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

// received ranks a survivor by how likely its version of the row is to have all the right values.
//
// An UPDATE is sent without the TOASTed values that it did not change (src/backend/replication/pgoutput/pgoutput.c,
// LOGICALREP_COLUMN_UNCHANGED), and the subscriber keeps its own. A laggard lacks the gap and has skipped changes to the gap's
// rows, so its values may be outdated. The same write, with the same stamp, then has different contents on different nodes. A
// source has the gap and everything after it, so it ranks first. The origin of the write comes next: it has what it wrote, but
// may have been a laggard at the time.
func (s Situation) received(i int) (rank int) {
	if slices.Contains(s.Sources, s.Names[i]) {
		rank = 2
	}
	if s.Names[i] == s.Versions[i].Write().Author {
		rank++
		if slices.ContainsFunc(s.Versions, s.Versions[i].convertedApart) {
			rank += 2
		}
	}
	return rank
}

// convertedApart reports whether two nodes have run the same DDL of pglogical or Spock, which has rewritten the table, one
// before and one after they stored the same write. The write has the form that its origin's table had, so only the
// origin has converted it exactly if that was needed.
func (v Version) convertedApart(other Version) bool {
	return v.Upserts && v.Write() == other.Write() && v.Rewritten != other.Rewritten &&
		v.Migrated != 0 && v.Migrated == other.Migrated
}

// claim returns the claim of a survivor's version. All versions of one write have the
// same claim.
func (r Resolution) claim(s Situation, i int) claim {
	v := s.Versions[i].Write()
	home := slices.Index(s.Names, v.Author)
	return r.inOrder(s, r.claimOf(r.rank(s, v, home >= 0 && s.Versions[home].Write() == v), v))
}

// rank ranks a write by its origin, according to the policy. home is set if the version still exists on its origin.
//
// Under ApplyRemote and FirstUpdateWins every survivor has overwritten its rows with the lost node's changes. So a survivor
// that still has its own version wrote it after applying the lost node's change, which is no conflict. For versions that came
// from other nodes this is not known.
func (r Resolution) rank(s Situation, by keyset.Stamp, home bool) int {
	return r.rankOf(by, s.InGap(by), home)
}

// rankOf is rank for a write of which it is known whether it is in a lost node's gap (remote).
func (r Resolution) rankOf(by keyset.Stamp, remote, home bool) int {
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
			return 2 // it was written on top of the first write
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
