package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// RowLog is what one node's WAL shows of a row that several nodes have written, or one node while its clock went back.
type RowLog struct {
	// Writers are the authors of its changes.
	Writers []string
	Order   []Precedence
}

// Precedence says that the author of Later had Earlier when it wrote or deleted the row. Either its own WAL has the two
// in that order, or both are its own, and another node has received them in that order.
type Precedence struct {
	Earlier, Later keyset.Stamp
	// ByInsert is set if all that is known is that Earlier inserted the row which Later has changed. That proves the
	// order only if the key has never had another row.
	ByInsert bool
}

// precedences are those of all nodes' logs that are proof.
func (s Situation) precedences() (out []Precedence) {
	for _, v := range s.Versions {
		if v.Log == nil {
			continue
		}
		for _, p := range v.Log.Order {
			// An author that is here has a log of its own, which knows better.
			if !p.ByInsert || !slices.Contains(s.Names, p.Later.Author) && s.onlyRow(p.Earlier) {
				out = append(out, p)
			}
		}
	}
	return out
}

// onlyRow reports whether no log knows of a row with the key but the one that this write inserted.
func (s Situation) onlyRow(insert keyset.Stamp) bool {
	return !slices.ContainsFunc(s.Versions, func(v Version) bool {
		return v.Reinserted || v.Inserted.At != 0 && v.Inserted != insert
	})
}

// followers returns the writes that are proved to have followed one, directly or through others; none if the logs
// contradict each other.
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
				if next = p.Earlier; !earlierOfOneAuthor(found[i], next, proofs) {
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

// earlierOfOneAuthor reports whether one node has made both writes, a before b. Its clock says so, unless that is known
// to have gone back far enough for a to be the later one.
func earlierOfOneAuthor(a, b keyset.Stamp, proofs []Precedence) bool {
	return a.Author == b.Author && a.At < b.At && !slices.ContainsFunc(proofs, func(p Precedence) bool {
		return p.Earlier.Author == a.Author && p.Later.Author == a.Author && p.Later.At <= a.At && b.At <= p.Earlier.At
	})
}

// inOrder lowers the claim of a write whose clock puts it after one that has followed it, to just behind the first of
// those. So claims still have one order, in which the writes that nothing has followed keep their places.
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

// Disputed reports whether the logs of all nodes have to be read, although the times decide: a write that would lose may
// have followed the winner, or be of another row. Neither is so if a node that has had that write has the winner now.
func (r Resolution) Disputed(s Situation) bool {
	if s.Source != "" || Equal(s.Versions) {
		return false
	}
	d := r.onEvidence(s)
	numbered := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Sequence != "" })
	if d.Reason.Undecided() {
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

// movedOn reports whether a node that has had a write is none of the verdict's losers.
func (s Situation) movedOn(write keyset.Stamp, d Verdict) bool {
	for i, name := range s.Names {
		had := name == write.Author || s.InGap(write) && slices.Contains(s.Touch.Holders, name)
		if had && !slices.Contains(d.Losers, i) {
			return true
		}
	}
	return false
}
