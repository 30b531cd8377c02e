package rowsync

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
)

// tally is how many copies of a row a node has. Copies have no identity, so the sum of their xmin values, in versions, shows
// whether they are still the same ones.
type tally struct {
	copies   int64
	versions int64
}

// reading holds, for each node, the number of copies of each row, by digest.
type reading struct {
	tallies []map[string]tally
	// texts has the rows as text.
	texts []map[string]string
}

func newReading(nodes int) *reading {
	r := &reading{}
	for range nodes {
		r.tallies = append(r.tallies, map[string]tally{})
		r.texts = append(r.texts, map[string]string{})
	}
	return r
}

// take adds the rows of a statement: digest, copies, sum of xmin, text.
func (r *reading) take(at int, rows [][][]byte) error {
	for _, row := range rows {
		n, err := strconv.ParseInt(string(row[1]), 10, 64)
		if err != nil {
			return fmt.Errorf("internal error: the row count in the server's answer to Healer's query for comparing rows is not a number; please report this as a bug: %w", err)
		}
		versions, err := strconv.ParseInt(string(row[2]), 10, 64)
		if err != nil {
			return fmt.Errorf("internal error: the server's answer to Healer's query for comparing rows has an unexpected format; please report this as a bug: %w", err)
		}
		id := string(row[0])
		t := r.tallies[at][id]
		t.copies += n
		t.versions += versions
		r.tallies[at][id] = t
		r.texts[at][id] = string(row[3])
	}
	return nil
}

// differs reports whether the nodes have different numbers of copies of a row.
func (r *reading) differs(id string) bool {
	for _, t := range r.tallies[1:] {
		if t[id].copies != r.tallies[0][id].copies {
			return true
		}
	}
	return false
}

// same reports whether all nodes have the same copies as before.
func (r *reading) same(id string, before *reading) bool {
	for i, t := range r.tallies {
		if t[id] != before.tallies[i][id] {
			return false
		}
	}
	return true
}

func (r *reading) text(id string) string {
	for _, t := range r.texts {
		if s, ok := t[id]; ok {
			return s
		}
	}
	return ""
}

// suspects returns the digests of the rows whose number of copies differs between the nodes.
func (r *reading) suspects() []string {
	ids := map[string]struct{}{}
	for _, t := range r.tallies {
		for id := range t {
			if r.differs(id) {
				ids[id] = struct{}{}
			}
		}
	}
	return slices.Sorted(maps.Keys(ids))
}

// multiset compares how often each row occurs.
func (j *job) multiset(ctx context.Context) (alike bool, err error) {
	return j.byBucket(ctx, func(group []int, n buckets) error {
		found := newReading(len(j.rels))
		sql := func(r *relation, ch chunk) string { return r.copiesSQL(ch, n) }
		if err := j.scan(ctx, sql, found.take, intArray(group)); err != nil {
			return err
		}
		return j.confirmCopies(ctx, found)
	})
}

// copyRounds is how many times a table without a key is read again for rows that are being written. Each round scans the whole
// table.
const copyRounds = 5

// confirmingBarriers is for how many consecutive barriers (waits until all nodes have applied each other's commits) the copies of
// a row must stay unchanged to count as a difference. One is not enough: a copy may arrive and be deleted in between, while the
// DELETE is still on its way to the other nodes.
const confirmingBarriers = 2

// confirmCopies reads the suspect rows again after each barrier, until the same copies have differed for confirmingBarriers
// rounds. It then reports or repairs them.
func (j *job) confirmCopies(ctx context.Context, before *reading) error {
	open := before.suspects()
	outlasted := map[string]int{}
	var differing []string
	for round := 0; len(open) > 0 && round < min(copyRounds, j.opts.Rounds); round++ {
		if err := j.barrier(ctx); err != nil {
			return err
		}
		now, err := j.reread(ctx, open)
		if err != nil {
			return err
		}
		var again []string
		for _, id := range open {
			outlasted[id]++
			if !now.same(id, before) {
				outlasted[id] = 0
			}
			switch {
			case !now.differs(id):
			case outlasted[id] == confirmingBarriers:
				differing = append(differing, id)
			default:
				again = append(again, id)
			}
		}
		if err := j.repairCopies(ctx, now, differing); err != nil {
			return err
		}
		open, before, differing = again, now, nil
	}
	for _, id := range open {
		j.found(j.copies(before, id, bykey.RowUnsettled))
	}
	return nil
}

// repairCopies records the rows whose number of copies differs, and makes them equal if asked to.
func (j *job) repairCopies(ctx context.Context, found *reading, ids []string) error {
	if !j.opts.Repair && j.spec.Fork == nil || !j.opts.Copies || len(ids) == 0 {
		for _, id := range ids {
			j.found(j.copies(found, id, bykey.RowDiffers))
		}
		return nil
	}
	for some := range slices.Chunk(ids, rowsPerBarrier) {
		set := bykey.RowSet{Table: j.spec.Name, KeyColumns: j.rels[0].columns, Whole: true, Deleted: j.deleted}
		keys := map[string]keyset.Key{}
		sql := func(r *relation, ch chunk) string { return r.wholeSQL(ch) }
		var mu sync.Mutex
		err := j.scan(ctx, sql, func(_ int, rows [][][]byte) error {
			mu.Lock()
			defer mu.Unlock()
			for _, row := range rows {
				if id := string(row[0]); keys[id] == nil {
					keys[id] = keyset.WholeKey(row[1:])
					set.Keys = append(set.Keys, keys[id])
				}
			}
			return nil
		}, []byte("{"+strings.Join(some, ",")+"}"))
		if err != nil {
			return err
		}
		if err := j.repairKeyless(ctx, set, found, some, keys); err != nil {
			return err
		}
	}
	return nil
}

// repairKeyless repairs rows of a table without a key, and records the result. keys holds the rows by their IDs.
func (j *job) repairKeyless(ctx context.Context, set bykey.RowSet, before *reading, ids []string, keys map[string]keyset.Key) error {
	rows, err := j.compareSet(ctx, set)
	if err != nil {
		return err
	}
	judged := map[string]bykey.Divergence{}
	for _, r := range rows {
		judged[r.Key.ID()] = r
	}
	after, err := j.reread(ctx, ids)
	if err != nil {
		return err
	}
	for _, id := range ids {
		d := j.repairedCopies(before, after, id)
		r := judged[keys[id].ID()]
		if r.Problem != nil {
			d.Problem, d.ProblemOn = r.Problem.Error(), bykey.NodeOf(r.Problem)
		}
		d.Reason = r.Reason
		if j.spec.Fork != nil && r.State != bykey.RowDiffers && after.differs(id) {
			d.State = string(bykey.RowUnsettled) // more copies have arrived since
		}
		if !j.postponeCopies(r, d) {
			j.found(d)
		}
	}
	return nil
}

// repairedCopies describes a row by its numbers of copies before and after a repair.
func (j *job) repairedCopies(before, after *reading, id string) Difference {
	state := bykey.RowRepaired
	if after.differs(id) {
		state = bykey.RowDiffers
	}
	d := j.copies(before, id, state)
	for i, n := range j.nodes {
		switch now := after.tallies[i][id].copies; {
		case now != before.tallies[i][id].copies:
			d.Losers = append(d.Losers, n.Name)
		case d.Winner == "" && now > 0:
			d.Winner = n.Name
		}
	}
	return d
}

// reread counts some rows again.
func (j *job) reread(ctx context.Context, ids []string) (*reading, error) {
	r := newReading(len(j.rels))
	sql := func(rel *relation, ch chunk) string { return rel.copiesSQL(ch, 0) }
	return r, j.scan(ctx, sql, r.take, []byte("{"+strings.Join(ids, ",")+"}"))
}

// copies returns the Difference for a row whose number of copies differs.
func (j *job) copies(r *reading, id string, state bykey.RowState) Difference {
	d := Difference{Table: j.spec.Name.String(), Row: r.text(id), State: string(state)}
	for i, n := range j.nodes {
		v := Version{Node: n.Name, Copies: r.tallies[i][id].copies}
		if v.Copies > 0 {
			v.Digest = id
		}
		d.Versions = append(d.Versions, v)
	}
	return d
}
