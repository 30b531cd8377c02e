package rowsync

import (
	"context"
	"slices"

	"healer/internal/parallel"
	"healer/topology"
)

const (
	// glanceBytes is the size up to which a table is compared together with others.
	glanceBytes = 4 << 20
	// togetherBytes is about how much is read in one round trip. Progress is reported between them.
	togetherBytes = 256 * glanceBytes
	// glanceSettings are withoutIndexes for one transaction, in which a locked table does not hold up the others
	// for long.
	glanceSettings = briefLocks + `, pg_catalog.set_config('enable_indexscan', 'off', true), pg_catalog.set_config('enable_indexonlyscan', 'off', true)`
	briefLocks     = `SELECT pg_catalog.set_config('lock_timeout', '1s', true)`
)

// readDefinitions reads the definitions of all tables on all nodes. What it cannot read is left to job.define,
// which then knows the reason for each table.
func (r *run) readDefinitions(ctx context.Context, tables []Spec) {
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.Name
	}
	r.defined = r.definitionsOf(ctx, names)
}

// definitionsOf returns the definitions on each node, as far as they can be read.
func (r *run) definitionsOf(ctx context.Context, names []topology.TableName) []map[topology.TableName]*definition {
	out := make([]map[topology.TableName]*definition, len(r.nodes))
	_ = parallel.Each(r.nodes, func(at int, _ Node) error {
		got, err := r.rowConns.askAll(ctx, at, defining(names, ""))
		if err == nil {
			out[at], err = definitions(slices.Concat(got...))
		}
		return err
	})
	return out
}

// glance compares small tables, many in one round trip, and marks those that are equal. It gives no reason for
// what fails: the others are compared one by one.
func (r *run) glance(ctx context.Context, jobs []*job) {
	jobs = slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool { return !j.fit() || !j.small() || j.equalMayChange() })
	if len(jobs) < 2 || r.opts.Pause > 0 {
		return
	}
	for len(jobs) > 0 {
		some := together(jobs)
		jobs = jobs[len(some):]
		found := make([][]*sum, len(r.nodes))
		if parallel.Each(r.nodes, func(at int, _ Node) (err error) {
			found[at], err = sumSmall(ctx, r.rowConns, at, some)
			return err
		}) != nil {
			return
		}
		for i, j := range some {
			j.glanced(func(node int) *sum { return found[node][i] })
		}
	}
}

// together returns the first tables that are read in one round trip.
func together(jobs []*job) []*job {
	var size int64
	for i, j := range jobs {
		_, bytes := j.estimate()
		if size += bytes; size >= togetherBytes {
			return jobs[:i+1]
		}
	}
	return jobs
}

// small reports whether a table can be compared together with others.
func (j *job) small() bool {
	return j.spec.Keys == nil && len(j.opts.Since) == 0 &&
		!slices.ContainsFunc(j.rels, func(r *relation) bool { return r.def.Bytes > glanceBytes })
}

// sumSmall returns the sum of each table on one node; nil if the node has it not, if that failed, or if the
// table's columns were altered meanwhile.
func sumSmall(ctx context.Context, conns *connSet, node int, jobs []*job) ([]*sum, error) {
	var statements []statement
	var which []int
	var names []topology.TableName
	for i, j := range jobs {
		if at := slices.Index(j.index, node); at >= 0 {
			statements = append(statements, statement{sql: j.rels[at].bucketsSQL(chunk{last: true}, 1), local: glanceSettings})
			which, names = append(which, i), append(names, j.spec.Name)
		}
	}
	got, err := conns.askAll(ctx, node, append(statements, defining(names, briefLocks)...))
	if err != nil {
		return nil, err
	}
	now, err := definitions(slices.Concat(got[len(which):]...))
	if err != nil {
		return nil, err
	}
	sums := make([]*sum, len(jobs))
	for n, rows := range got[:len(which)] {
		j := jobs[which[n]]
		if len(rows) == 0 || j.rels[slices.Index(j.index, node)].altered(now[j.spec.Name]) {
			continue
		}
		s, err := parseSum(rows[0][1], rows[0][2], rows[0][3])
		if err != nil {
			return nil, err
		}
		sums[which[n]] = &s
	}
	return sums, nil
}

// glanced ends the comparison if all nodes have the same sum.
func (j *job) glanced(of func(node int) *sum) {
	sums := make([]sum, len(j.index))
	for at, node := range j.index {
		s := of(node)
		if s == nil {
			return
		}
		sums[at] = *s
	}
	if !alike(sums) {
		return
	}
	for at, s := range sums {
		j.counted(at, s.rows)
	}
	j.report.Blocks, j.equal = 1, true
}

// equalMayChange reports whether the merge of a fork may have to change rows that are equal.
func (j *job) equalMayChange() bool {
	return j.spec.Fork != nil && (j.report.Method == Multiset || len(j.spec.Fork.Chosen) > 0)
}
