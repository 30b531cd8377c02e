package rowsync

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Tables are compared one at a time, but a foreign key makes the repair of a row depend on rows in other tables. So a table's
// parents are repaired before it. Repairs that a foreign key still rejects, such as the deletion of a parent or the rows of a
// cycle, are retried at the end for all tables together.

// start compares the table, unless that has begun or is not needed.
func (j *job) start(ctx context.Context) error {
	if j.started || !j.fit() || j.equal {
		return nil
	}
	j.started = true
	err := j.problem(j.compare(ctx))
	j.finished = err == nil
	return err
}

// parentsFirst compares the tables that this one references. It skips tables with two diverged histories, for which the caller
// determines the order.
func (j *job) parentsFirst(ctx context.Context) error {
	if len(j.jobs) < 2 || j.spec.Fork != nil {
		return nil
	}
	if j.parents == nil {
		if err := j.readParents(ctx, j.index[0]); err != nil {
			return err
		}
	}
	for _, parent := range j.parents[j] {
		if err := parent.start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// readParents reads, on one node, the foreign keys between the tables that may still differ.
func (r *run) readParents(ctx context.Context, at int) error {
	open := slices.DeleteFunc(slices.Clone(r.jobs), func(j *job) bool { return !j.fit() || j.equal || j.finished })
	r.parents = map[*job][]*job{}
	if len(open) < 2 {
		return nil
	}
	names := make([]topology.TableName, len(open))
	for i, j := range open {
		names[i] = j.spec.Name
	}
	conn, err := r.rowConns.conn(ctx, at)
	if err != nil {
		return err
	}
	keys, err := schema.ReadForeignKeys(ctx, conn, names)
	if err != nil {
		return fmt.Errorf("%s: %w", r.nodes[at].Name, err)
	}
	for child, parents := range schema.References(keys) {
		for _, parent := range slices.Concat(parents...) {
			r.parents[open[child]] = append(r.parents[open[child]], open[parent])
		}
	}
	return nil
}

// mostDependent limits the keys of a table that wait for the end of the comparison.
const mostDependent = 5_000_000

// postpone keeps a row for repairDependent if a foreign key has rejected its repair, and reports whether it did.
func (j *job) postpone(row bykey.Divergence) bool {
	if !integrity.Violated(row.Problem) || len(j.dependent) >= mostDependent {
		return false
	}
	j.dependent = append(j.dependent, row.Key)
	return true
}

// postponeCopies is postpone for a row of a keyless table, which may be found more than once.
func (j *job) postponeCopies(row bykey.Divergence, found Difference) bool {
	if _, waits := j.described[row.Key.ID()]; waits {
		return true
	}
	if !j.postpone(row) {
		return false
	}
	if j.described == nil {
		j.described = map[string]Difference{}
	}
	j.described[row.Key.ID()] = found
	return true
}

// outcome describes a postponed row after it was compared again.
func (j *job) outcome(row bykey.Divergence) Difference {
	d := DifferenceOf(j.spec.Name, row)
	if found, keyless := j.described[row.Key.ID()]; keyless {
		d.Key, d.Row, d.Versions = found.Key, found.Row, found.Versions
	}
	return d
}

// repairDependent compares the postponed rows again. If there are too many for one batch, it repeats for as long as their
// number shrinks.
func (r *run) repairDependent(ctx context.Context) error {
	for before := -1; ; {
		var rest []portion
		count := 0
		for _, j := range slices.Backward(r.jobs) {
			if len(j.dependent) > 0 && j.fit() {
				rest, count, j.dependent = append(rest, portion{j, j.dependent}), count+len(j.dependent), nil
			}
		}
		last := count <= mostAside || count == before
		for len(rest) > 0 {
			var some []portion
			some, rest = nextPortions(rest, mostAside)
			err := r.repairTogether(ctx, some, last)
			if err != nil && ofTable(err) { // the other tables go on
				for _, p := range some {
					_ = p.problem(err)
				}
			} else if err != nil {
				for _, p := range slices.Concat(some, rest) {
					p.finished = false
				}
				return err
			}
		}
		before = count
		if last {
			return nil
		}
	}
}

// repairTogether compares rows of several tables in one batch. Rejected rows are postponed again, unless last is set.
func (r *run) repairTogether(ctx context.Context, some []portion, last bool) error {
	if err := r.opts.Guard(ctx); err != nil {
		return err
	}
	var peers []bykey.Peer
	sets, tables := make([]bykey.RowSet, len(some)), make([]*job, len(some))
	for i, p := range some {
		sets[i], tables[i] = p.rowSet(p.keys), p.job
		sets[i].Fork = p.spec.Fork
		if p.report.Method == Multiset {
			sets[i].Whole, sets[i].KeyColumns, sets[i].Columns = true, p.rels[0].columns, nil
		}
		own, err := p.peers(ctx)
		if err != nil {
			return err
		}
		for _, peer := range own {
			peers = bykey.WithTable(peers, peer, p.spec.Name)
		}
	}
	found, err := bykey.CompareTogether(ctx, peers, sets, r.opts.Barrier, r.policy(tables...))
	for i, rows := range found {
		for _, row := range rows {
			if r.opts.Found != nil {
				r.opts.Found(sets[i], row)
			}
			if last || !some[i].postpone(row) {
				some[i].found(some[i].outcome(row))
			}
		}
	}
	return err
}
