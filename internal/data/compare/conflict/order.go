package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// RowLog is what one node's WAL shows about the order of a row's writes. It exists for rows that several nodes have written,
// or that one node wrote while its clock went backwards.
type RowLog struct {
	// Writers are the origins of the row's changes.
	Writers []string
	Order   []Precedence
}

// Precedence is proof that the origin of Later had already seen Earlier when it wrote or deleted the row. Either the origin's
// own WAL has the two in that order, or it made both writes and another node received them in that order.
type Precedence struct {
	Earlier, Later keyset.Stamp
	// ByInsert is set if the only evidence is that Earlier inserted the row which Later changed. That proves the order only if
	// no other row has ever had the key.
	ByInsert bool
}

// precedences returns the precedences from all nodes' WAL that count as proof.
func (s Situation) precedences() (out []Precedence) {
	for _, v := range s.Versions {
		if v.Log == nil {
			continue
		}
		for _, p := range v.Log.Order {
			if p.ByInsert && v.Upserts { // what looks like an UPDATE may be a concurrent INSERT
				continue
			}
			// If the origin is among the compared nodes, its own WAL is better evidence than ByInsert.
			if !p.ByInsert || !slices.Contains(s.Names, p.Later.Author) && s.onlyRow(p.Earlier) {
				out = append(out, p)
			}
		}
	}
	return out
}

// onlyRow reports whether the row that this write inserted is the only one with its key in any node's WAL.
func (s Situation) onlyRow(insert keyset.Stamp) bool {
	return !slices.ContainsFunc(s.Versions, func(v Version) bool {
		return v.Reinserted || v.Inserted.At != 0 && v.Inserted != insert
	})
}

// followers returns the writes that are proved to have followed write, directly or transitively. It returns none if the nodes'
// WAL is contradictory.
func (s Situation) followers(write keyset.Stamp) []keyset.Stamp {
	proofs := s.precedences()
	if len(proofs) == 0 || write.Author == "" {
		return nil
	}
	found := []keyset.Stamp{write}
	for i := 0; i < len(found); i++ {
		for _, p := range proofs {
			next := p.Later
			if found[i] != p.Earlier {
				next = p.Earlier
				if !earlierOfOneAuthor(found[i], next, proofs) {
					continue
				}
			}
			if next == write {
				return nil
			}
			if !slices.Contains(found, next) {
				found = append(found, next)
			}
		}
	}
	return found[1:]
}

// earlierOfOneAuthor reports whether a and b have the same origin, and a came first. The origin's clock is trusted, unless it
// is known to have gone back so far that a could be the later write.
func earlierOfOneAuthor(a, b keyset.Stamp, proofs []Precedence) bool {
	return a.Author == b.Author && a.At < b.At && !slices.ContainsFunc(proofs, func(p Precedence) bool {
		return p.Earlier.Author == a.Author && p.Later.Author == a.Author && p.Later.At <= a.At && b.At <= p.Earlier.At
	})
}

// inOrder corrects the claim of a write whose timestamp is later than that of a write proved to have followed it. The claim is
// moved to just behind the earliest such follower. Claims thus remain totally ordered, and writes without followers keep their
// places.
func (r Resolution) inOrder(s Situation, c claim) claim {
	followers := s.followers(c.Stamp)
	first := c.Stamp
	for _, f := range followers {
		if first.After(f) {
			first = f
		}
	}
	if first != c.Stamp {
		home := slices.Contains(s.Touch.Holders, first.Author)
		if at := slices.Index(s.Names, first.Author); at >= 0 && s.Versions[at].Present {
			home = s.Versions[at].Write() == first
		}
		c.rank, c.as, c.behind = r.rank(s, first, home), first, len(followers)
	}
	return c
}

// Disputed reports whether the WAL of all nodes must be read even though the timestamps give a verdict. That is needed if a
// losing write may have followed the winner, or may belong to a different row. Neither is possible if a node that had the
// losing write now has the winner, unless its apply workers upsert.
func (r Resolution) Disputed(s Situation) bool {
	if s.dictated() || Equal(s.Versions) {
		return false
	}
	d := r.onEvidence(s)
	numbered := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Sequence != "" })
	if d.Reason.Undecided() || s.MayHideRecords() {
		return numbered
	}
	return slices.ContainsFunc(d.Losers, func(i int) bool {
		switch v := s.Versions[i]; {
		case v.Dated(), v.Absence == Logged:
			return !s.movedOn(v.Stamp, d)
		default:
			return v.Present && numbered
		}
	})
}

// movedOn reports whether some node that has had the write is not among the verdict's losers.
func (s Situation) movedOn(write keyset.Stamp, d Verdict) bool {
	for i, name := range s.Names {
		had := name == write.Author || s.InGap(write) && slices.Contains(s.Touch.Holders, name)
		if had && !slices.Contains(d.Losers, i) {
			return true
		}
	}
	return false
}
