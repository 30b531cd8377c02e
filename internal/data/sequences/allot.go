package sequences

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/internal/data/server/schema"
)

// Allotment is how a new node gets numbers of its own.
type Allotment struct {
	// SQL is to be run on the node once it has the sequences, and before Advance.
	SQL []string
	// Crowded are the sequences that leave no numbers for it.
	Crowded []Collision
}

// Allot continues the peers' pattern for a new node: a residue class that none of them has, or the range after
// theirs. It changes nothing, and the node need not have a schema yet.
func Allot(ctx context.Context, job Job) (out Allotment, _ error) {
	r := &run{Job: job}
	if _, err := r.readCatalogs(ctx); err != nil {
		return out, err
	}
	for _, f := range r.families(r.Peers) {
		if own := r.catalogs[r.Node][f.TableName]; own != nil && f.prepared(own.series()) {
			continue
		}
		s, ok := f.freeClass()
		if !ok {
			s, ok = f.nextRange()
		}
		if !ok {
			sql, err := f.interleave(ctx, r.Servers[f.peers[0].node], len(f.peers)+1)
			if err != nil {
				return out, err
			}
			out.Crowded = append(out.Crowded, Collision{f.String(), [2]string{f.peers[0].node, r.Node}, sql})
			continue
		}
		if f.Cycle { // it starts over at its first value, which has to be on the node's offset too
			s.first = add(s.first, distance(s.first, s.start)%s.step)
		}
		all := f.turnSpan(span{s.first, s.last})
		out.SQL = append(out.SQL, fmt.Sprintf("ALTER SEQUENCE %s INCREMENT %d MINVALUE %d MAXVALUE %d START %d RESTART",
			schema.QuoteTable(f.TableName), f.Increment, all.from, all.to, f.turn(s.start)))
	}
	return out, nil
}

// prepared reports whether an operator or an earlier run of the plan has declared a series that no peer has.
func (f family) prepared(own series) bool {
	return !slices.ContainsFunc(f.peers, func(p peer) bool { return p.start == own.start || !own.apart(p.series) })
}

// freeClass returns a series in a residue class that no peer has, beyond all of theirs. Peers that share a class
// are not told apart that way: their application may use the numbers between two steps.
func (f family) freeClass() (series, bool) {
	s, taken := f.peers[0].series, map[uint64]bool{}
	for _, p := range f.peers {
		if p.step != s.step || taken[s.class(p.next)] {
			return s, false
		}
		taken[s.class(p.next)] = true
	}
	for s.start = f.furthest(); uint64(len(taken)) < s.step && s.start < s.last; {
		if s.start++; !taken[s.class(s.start)] {
			return s, true
		}
	}
	return s, false
}

// nextRange returns a series that begins as far beyond the last peer's START as that is beyond the one before.
func (f family) nextRange() (series, bool) {
	all := slices.SortedFunc(slices.Values(f.peers), func(a, b peer) int { return cmp.Compare(a.start, b.start) })
	if len(all) < 2 {
		return series{}, false
	}
	before, top := all[len(all)-2], all[len(all)-1]
	s, width, limit := top.series, distance(before.start, top.start), f.limit()
	if top.last == before.last {
		limit = min(limit, top.last)
	}
	if !top.meets(before.series) || !top.apart(before.series) || top.start >= limit || distance(top.start, limit) <= width {
		return s, false
	}
	s.start, s.last = add(top.start, width), add(top.last, min(width, distance(min(top.last, limit), limit)))
	if top.first != before.first {
		s.first = s.start
	}
	return s, s.start > f.furthest()
}
