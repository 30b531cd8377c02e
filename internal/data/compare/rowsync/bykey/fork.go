package bykey

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/keyset"
)

// This file handles the special cases of reconciling the rows of two histories.

// agreed reports whether a row that was just read needs no decision. Even equal versions may need one: an operator wants the
// row deleted, each side has added a copy of a row without a key, or a change to a column may have been lost.
func (s *Suspect) agreed() bool {
	if equal := conflict.Equal(s.Versions); !equal || !s.Versions[0].Present {
		return equal
	}
	node, chosen := s.chosen()
	if chosen {
		return node != ""
	}
	return s.Touch.LostClash == nil && !s.doubted() && (s.Table.fork == nil || !s.Table.Whole || s.repairs > 0)
}

// onlySidesDiffer reports whether all survivors have the same write of a row, or all lack it, while nothing is replicated between
// them and the returned node. In that case waiting for replication could not change the difference.
func (s *Suspect) onlySidesDiffer() bool {
	f := s.Table.fork
	if f == nil || s.Table.Whole || s.Versions == nil {
		return false
	}
	if !s.Table.separate() {
		return false
	}
	var first *conflict.Version
	for i := range s.Versions {
		switch v := &s.Versions[i]; {
		case s.Table.Names[i] == f.Node:
		case first == nil:
			first = v
		case v.Present != first.Present || v.Digest != first.Digest || v.Stamp != first.Stamp:
			return false
		}
	}
	return true
}

// separate reports whether nothing is replicated between the two sides of the table's fork.
func (t *Compared) separate() bool {
	sides, knows := t.fork.Ledger.(conflict.Separation)
	return knows && sides.Separate()
}

// chosen returns the node whose version of the row an operator has chosen, or "" if the row is to be deleted.
func (s *Suspect) chosen() (node string, ok bool) {
	if f := s.Table.fork; f != nil && len(f.Chosen) > 0 {
		node, ok = f.Chosen[s.Key.ID()]
	}
	return node, ok
}

// catchesUp reports whether a replica only gets what replication would have delivered had the two histories not diverged. A
// survivor that loses a row is never just catching up, because somebody may have emptied the returned node in order to refill it.
// A change by the survivors that is merely inferred does not count either, unless the returned node has lost no transactions.
func (m *Decision) catchesUp(at int) bool {
	if m.correction != nil {
		return true
	}
	f := m.Table.fork
	if f == nil {
		return false
	}
	shown := m.Reason == conflict.ByDeletion || m.Reason == conflict.ByPrimary ||
		m.Reason == conflict.OnlyChange && (!f.Merged.IsZero() || f.Return != conflict.NotAway)
	return m.Reason == conflict.ByPolicy || m.Table.Names[at] == f.Node && shown
}

// authorOn returns the stamp with which copies are added to a replica.
func (m *Decision) authorOn(at int) keyset.Stamp {
	if m.Tally == nil {
		return m.author()
	}
	from := conflict.Returned
	if m.Table.Names[at] == m.Table.fork.Node {
		from = conflict.Survivors
	}
	if by := m.Tally.From[from]; by.Author != "" {
		return by
	}
	return m.author()
}

// readLots groups the copies of rows without a key by the transaction that stored them. It returns the rows whose number of
// copies has not changed since they were read.
func (t *Compared) readLots(ctx context.Context, all []*Suspect) ([]*Suspect, error) {
	for _, s := range all {
		s.lots = make([][]conflict.Version, len(t.On))
	}
	g, ctx := errgroup.WithContext(ctx)
	for at, r := range t.On {
		g.Go(func() error {
			sql := "SELECT " + evidence.VersionOf("t.xmin", "count(*)") + r.joinCopies() + " GROUP BY k.i, t.tableoid, t.xmin"
			err := r.ask(ctx, r.copies(sql, keysOf(all), func(i int, lot conflict.Version) { all[i].lots[at] = append(all[i].lots[at], lot) }))
			if err != nil {
				return fmt.Errorf("cannot read the commit timestamps of the differing rows: %w", err)
			}
			var lots []*conflict.Version
			for _, s := range all {
				for i := range s.lots[at] {
					lots = append(lots, &s.lots[at][i])
				}
			}
			return r.evidenceNode().CheckTimestamps(ctx, nil, nil, lots)
		})
	}
	err := g.Wait()
	for _, s := range all {
		conflict.ConfirmLots(s.lots)
	}
	return slices.DeleteFunc(slices.Clone(all), (*Suspect).recounted), err
}

func (s *Suspect) recounted() bool {
	for at, lots := range s.lots {
		copies := 0
		for _, lot := range lots {
			copies += lot.Copies()
		}
		if copies != s.Versions[at].Copies() {
			return true
		}
	}
	return false
}
