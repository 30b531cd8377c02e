package sequences

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/internal/sql/schema"
)

// Allotment says how to give a new node's sequences values that no other node issues.
type Allotment struct {
	// SQL must be run on the new node after its sequences are created, and before Advance.
	SQL []string
	// Crowded lists the sequences that have no free residue class or range for the new node.
	Crowded []Collision
}

// Allot chooses values for a new node's sequences by continuing the peers' pattern: a residue class that no peer has, or the
// range after the peers' ranges. It changes nothing, and the new node need not have a schema yet.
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
		if f.Cycle { // it wraps around to its first value, which must be in the node's residue class too
			s.first = add(s.first, distance(s.first, s.start)%s.step)
		}
		all := f.turnSpan(span{s.first, s.last})
		out.SQL = append(out.SQL, fmt.Sprintf("ALTER SEQUENCE %s INCREMENT %d MINVALUE %d MAXVALUE %d START %d RESTART",
			schema.QuoteTable(f.TableName), f.Increment, all.from, all.to, f.turn(s.start)))
	}
	return out, nil
}

// prepared reports whether the new node's series already differs from every peer's in START and cannot collide with any, because
// an operator or an earlier attempt to add the node has set it up.
func (f family) prepared(own series) bool {
	return !slices.ContainsFunc(f.peers, func(p peer) bool { return p.start == own.start || !own.apart(p.series) })
}

// freeClass returns a series in a residue class that no peer has, starting past every peer's next value. It returns false if
// there is none, if the peers' increments differ, or if two peers share a class. In the last case the application may itself use
// the values between two increments, as pooling ID generators do.
func (f family) freeClass() (series, bool) {
	s, taken := f.peers[0].series, map[uint64]bool{}
	for _, p := range f.peers {
		if p.step != s.step || taken[s.class(p.next)] {
			return s, false
		}
		taken[s.class(p.next)] = true
	}
	for s.start = f.furthest(); uint64(len(taken)) < s.step && s.start < s.last; {
		s.start++
		if !taken[s.class(s.start)] {
			return s, true
		}
	}
	return s, false
}

// nextRange returns the range that follows the peers' ranges, at the spacing of the two highest: after START 1000000 and START
// 2000000 comes START 3000000. It returns false if the peers have no such ranges, or no room is left.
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
