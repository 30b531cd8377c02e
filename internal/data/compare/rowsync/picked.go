package rowsync

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// mostRecent limits how many recently written rows of a table are compared by key. The others are found by the table scan.
const mostRecent = 500_000

// recent compares recently written rows by key, before the table is hashed. If thousands of rows differ, nearly all buckets
// do, and finding the rows through the buckets would take many times as long.
func (j *job) recent(ctx context.Context) error {
	if len(j.opts.Since) == 0 || j.report.Method == Multiset {
		return nil
	}
	found := make([][]keyset.Key, len(j.nodes))
	g, limited := errgroup.WithContext(ctx)
	for at, n := range j.nodes {
		since, wanted := j.opts.Since[n.Name]
		if !wanted {
			continue
		}
		var statements []string
		for _, ch := range j.rels[at].def.chunks(j.layout.chunk) {
			statements = append(statements, j.rels[at].recentSQL(ch, since))
		}
		g.Go(func() error {
			return j.read(limited, at, statements, func(rows [][][]byte) error {
				for _, row := range rows[:min(len(rows), mostRecent-len(found[at]))] {
					found[at] = append(found[at], keyOf(row))
				}
				return nil
			})
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return j.compareInBatches(ctx, union(found))
}

// union returns each key once.
func union(lists [][]keyset.Key) (out []keyset.Key) {
	seen := map[string]struct{}{}
	for _, k := range slices.Concat(lists...) {
		if id := k.ID(); len(out) < mostRecent {
			if _, twice := seen[id]; !twice {
				seen[id] = struct{}{}
				out = append(out, k)
			}
		}
	}
	return out
}

// recentSQL selects the keys of a chunk's rows that were written at or after since.
func (r *relation) recentSQL(c chunk, since time.Time) string {
	conds := append(c.conds(), storedSince(since))
	return "SELECT " + schema.ColumnList(r.key) + " FROM " + r.from() + r.where(conds...)
}

// restored tracks how many rows repairs have added to or removed from each node before the table's rows are counted.
func (j *job) restored(d Difference) {
	if j.counts || bykey.RowState(d.State) != bykey.RowRepaired {
		return
	}
	for _, v := range d.Versions {
		switch {
		case !slices.Contains(d.Losers, v.Node):
		case d.Winner == "":
			j.given[v.Node]--
		case v.Copies == 0:
			j.given[v.Node]++
		}
	}
}

// whichDeleted asks the caller which missing rows were deleted, once it is known how many rows each node had.
func (j *job) whichDeleted(ctx context.Context, differs bool) (err error) {
	j.mu.Lock()
	j.counts = true
	had := map[string]int64{}
	for _, n := range j.nodes {
		had[n.Name] = j.report.Rows[n.Name] - j.given[n.Name]
	}
	j.mu.Unlock()
	if differs && j.opts.DeletedOf != nil {
		j.deleted, err = j.opts.DeletedOf(ctx, j.spec.Name, had)
	}
	return err
}

// addedOnBothSides decides about rows without a key that both the returned node and the survivors have stored since their
// histories diverged. If each side has added a copy, the counts are equal but too low. Rows for which an operator has chosen a
// side are decided here too.
func (j *job) addedOnBothSides(ctx context.Context) error {
	f := j.spec.Fork
	if f == nil || j.report.Method != Multiset {
		return nil
	}
	var mu sync.Mutex
	recent := [2]map[string]bool{{}, {}}
	side := func(at int) conflict.Side {
		if j.nodes[at].Name == f.Node {
			return conflict.Returned
		}
		return conflict.Survivors
	}
	err := j.scan(ctx, func(r *relation, ch chunk) string {
		conds := append(ch.conds(), storedSince(cmp.Or(f.Merged, f.Lacks)))
		if side(slices.Index(j.rels, r)) == conflict.Returned {
			conds = append(ch.conds(), storedSince(cmp.Or(f.Merged, f.Wrote)), "(pg_catalog.pg_xact_commit_timestamp_origin(t.xmin)).roident = 0")
		}
		return "SELECT " + schema.ColumnList(r.columns) + " FROM " + r.from() + r.where(conds...)
	}, func(at int, rows [][][]byte) error {
		mu.Lock()
		defer mu.Unlock()
		for _, row := range rows[:min(len(rows), mostRecent-len(recent[side(at)]))] {
			recent[side(at)][keyset.WholeKey(row).ID()] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	if own, theirs := len(recent[conflict.Returned]), len(recent[conflict.Survivors]); min(own, theirs) > 0 && max(own, theirs) == mostRecent {
		j.report.Notes = append(j.report.Notes, fmt.Sprintf("more than %d rows may be new; beyond those, identical rows that both sides have inserted are taken for a single row", mostRecent))
	}
	keys := slices.Clone(j.spec.Keys)
	for id := range recent[conflict.Returned] {
		if _, chosen := f.Chosen[id]; recent[conflict.Survivors][id] && !chosen {
			keys = append(keys, keyset.DecodeKey(id))
		}
	}
	for some := range slices.Chunk(keys, rowsPerBarrier) {
		rows, err := j.compareSet(ctx, bykey.RowSet{Table: j.spec.Name, KeyColumns: j.rels[0].columns, Keys: some, Whole: true})
		if err != nil {
			return err
		}
		for _, r := range rows {
			// For a row that keeps changing, the table scan has already reported what is known.
			if d := DifferenceOf(j.spec.Name, r); r.State != bykey.RowUnsettled && !j.postponeCopies(r, d) {
				j.found(d)
			}
		}
	}
	return nil
}

// storedSince returns the SQL condition that a row's commit timestamp is at or after since.
func storedSince(since time.Time) string {
	return "pg_catalog.pg_xact_commit_timestamp(t.xmin) >= '" + since.UTC().Format("2006-01-02 15:04:05.999999+00") + "'::timestamptz"
}
