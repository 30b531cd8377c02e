package compare

import (
	"context"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"healer/topology"
)

const (
	// glanceBytes is the size up to which a table is compared together with others.
	glanceBytes = 4 << 20
	// glanceTables is how many there are at most in one round trip.
	glanceTables = 200
	// definedTables is of how many tables a statement reads the definitions.
	definedTables = 1000
)

// readDefinitions reads the definitions of all tables on all nodes. What it cannot read is left to job.define,
// which then knows the reason for each table.
func (r *run) readDefinitions(ctx context.Context, tables []Spec) {
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.Name
	}
	r.defined = make([]map[topology.TableName]*definition, len(r.nodes))
	var nodes sync.WaitGroup
	for at := range r.nodes {
		r.defined[at] = map[topology.TableName]*definition{}
		nodes.Go(func() {
			for some := range slices.Chunk(names, definedTables) {
				conn, err := r.rowConns.conn(ctx, at)
				if err != nil {
					return
				}
				got, err := definitions(ctx, conn, some)
				if err != nil && !ofTable(err) {
					return
				}
				maps.Copy(r.defined[at], got)
			}
		})
	}
	nodes.Wait()
}

// glance compares small tables, many in one round trip, and marks those that are equal. It gives no reason for
// what fails: the others are compared one by one.
func (r *run) glance(ctx context.Context, jobs []*job) {
	jobs = slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool { return !j.fit() || !j.small() || j.equalMayChange() })
	if len(jobs) < 2 || r.opts.Pause > 0 {
		return
	}
	conns := newConnSet(r.nodes, r.opts.BlockTimeout, append(withoutIndexes(), "lock_timeout = 1000")...)
	defer conns.close(ctx)
	for some := range slices.Chunk(jobs, glanceTables) {
		found := make([][]*sum, len(r.nodes))
		g, limited := errgroup.WithContext(ctx)
		for at := range r.nodes {
			g.Go(func() (err error) {
				found[at], err = sumSmall(limited, conns, at, some)
				return err
			})
		}
		if g.Wait() != nil {
			return
		}
		for i, j := range some {
			j.glanced(func(node int) *sum { return found[node][i] })
		}
	}
}

// small reports whether a table can be compared together with others.
func (j *job) small() bool {
	return j.spec.Keys == nil && len(j.opts.Since) == 0 &&
		!slices.ContainsFunc(j.rels, func(r *relation) bool { return r.def.Bytes > glanceBytes })
}

// sumSmall returns the sum of each table on one node; nil if the node has it not, if that failed, or if the
// table's columns were altered meanwhile.
func sumSmall(ctx context.Context, conns *connSet, node int, jobs []*job) ([]*sum, error) {
	var statements []string
	var which []int
	var names []topology.TableName
	for i, j := range jobs {
		if at := slices.Index(j.index, node); at >= 0 {
			statements = append(statements, j.rels[at].bucketsSQL(chunk{last: true}, 1))
			which, names = append(which, i), append(names, j.spec.Name)
		}
	}
	got, err := conns.askAll(ctx, node, statements)
	if err != nil {
		return nil, err
	}
	conn, err := conns.conn(ctx, node)
	if err != nil {
		return nil, err
	}
	now, err := definitions(ctx, conn, names)
	if err != nil {
		return nil, err
	}
	sums := make([]*sum, len(jobs))
	for n, rows := range got {
		j := jobs[which[n]]
		d, there := now[j.spec.Name]
		if len(rows) == 0 || !there || !slices.Equal(d.Columns, j.rels[slices.Index(j.index, node)].def.Columns) {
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
