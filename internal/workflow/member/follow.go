package member

import (
	"context"
	"slices"
	"sync"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// remainder counts the rows that are not known to be equal: those that differ among the peers, and those that are written too
// often to be compared.
type remainder struct{ differing, keptChanging int64 }

// follow gives the node the right version of rows that differ. The node applies its peers' backlogs in parallel, so it may get
// an UPDATE before the row's INSERT, or an older UPDATE after a newer one. Its own rows are no evidence, because they have the
// commit timestamps of the copy. Nothing is written to the peers.
func (r *filling) follow(ctx context.Context, rows *rowSets) (left remainder, _ error) {
	models := map[string]*rowSets{}
	for _, p := range r.peers {
		models[p] = &rowSets{}
	}
	models[r.source] = rows
	if len(r.peers) > 1 && len(r.among) == 0 {
		m := r.reporting()
		m.Winner, m.Found = rowsync.ByEvidence{Strict: true}, func(set bykey.RowSet, row bykey.Divergence) {
			if model := r.modelOf(row); model != r.source {
				rows.remove(set, row)
				models[model].add(set, row)
			}
		}
		among, err := rowsync.Run(ctx, r.group(r.peers...), rowsync.Rows(nil, rows.sets()...), m)
		if err != nil {
			return left, err
		}
		left = remainder{among.Report.Differing, among.Report.Unsettled}
	}
	for _, p := range r.peers {
		keptChanging, err := r.takeRows(ctx, p, models[p].sets())
		if err != nil {
			return left, err
		}
		left.keptChanging += keptChanging
	}
	return left, nil
}

// modelOf returns the peer from which to take a row: the source, unless there is evidence that another peer has a later version.
func (r *filling) modelOf(row bykey.Divergence) string {
	right := slices.IndexFunc(r.peers, func(p string) bool { return !slices.Contains(row.Losers, p) })
	if right < 0 || !slices.Contains(row.Losers, r.source) {
		return r.source
	}
	return r.peers[right]
}

// takeRows makes these rows of the node equal to those of a peer.
func (r *filling) takeRows(ctx context.Context, from string, sets []bykey.RowSet) (keptChanging int64, _ error) {
	if len(sets) == 0 {
		return 0, nil
	}
	m := r.reporting()
	m.Permit, m.Repair, m.Winner = r.waiter.Repair, true, rowsync.Source(from)
	found, err := rowsync.Run(ctx, r.group(from, r.node), rowsync.Rows(nil, sets...), m)
	if err != nil {
		return 0, err
	}
	if found.Repaired > 0 {
		r.note("%d rows on %s still differed after it had caught up, and were copied from %s", found.Repaired, r.node, from)
	}
	return found.Unsettled.Count, r.diverged(from, slices.Concat(found.Differing.Listed, found.Undecided.Listed))
}

// rowSets collects rows by their keys, each once. It is safe for concurrent use.
type rowSets struct {
	mu     sync.Mutex
	tables []bykey.RowSet
	has    map[rowID]bool
}

type rowID struct {
	table topology.TableName
	key   string
}

// add adds a row if it is confirmed to differ. A row that is still being written is skipped, because every node will get its
// next version.
func (s *rowSets) add(set bykey.RowSet, row bykey.Divergence) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := rowID{set.Table, row.Key.ID()}
	if row.State != bykey.RowDiffers || s.has[id] {
		return
	}
	if s.has == nil {
		s.has = map[rowID]bool{}
	}
	s.has[id] = true
	i := slices.IndexFunc(s.tables, func(t bykey.RowSet) bool { return t.Table == set.Table })
	if i < 0 {
		i, s.tables = len(s.tables), append(s.tables, bykey.RowSet{Table: set.Table, KeyColumns: set.KeyColumns, Columns: set.Columns})
	}
	s.tables[i].Keys = append(s.tables[i].Keys, row.Key)
}

func (s *rowSets) remove(set bykey.RowSet, row bykey.Divergence) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.has, rowID{set.Table, row.Key.ID()})
}

// sets returns the collected keys as one set for each table, and leaves out the tables that have no keys left.
func (s *rowSets) sets() (out []bykey.RowSet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.tables {
		t.Keys = slices.DeleteFunc(slices.Clone(t.Keys), func(k keyset.Key) bool { return !s.has[rowID{t.Table, k.ID()}] })
		if len(t.Keys) > 0 {
			out = append(out, t)
		}
	}
	return out
}
