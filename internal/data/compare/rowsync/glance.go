package rowsync

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

const (
	// glanceBytes is the largest size of a single table that is still hashed in one batch with other small tables.
	glanceBytes = 4 << 20
	// togetherBytes is about how much is read in one round trip. Progress is reported between them.
	togetherBytes = 256 * glanceBytes
	// glanceSettings applies withoutIndexes to one transaction, with a short lock timeout so that a locked table does not
	// delay the others.
	glanceSettings = `SELECT pg_catalog.set_config('lock_timeout', '1s', true),
		pg_catalog.set_config('enable_indexscan', 'off', true), pg_catalog.set_config('enable_indexonlyscan', 'off', true)`
)

// readDefinitions reads the definitions of all tables on all nodes. It ignores errors: job.define reads any missing definition
// again, and reports the error for that table.
func (r *run) readDefinitions(ctx context.Context, tables []Spec) {
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.Name
	}
	_ = parallel.Each(r.nodes, func(at int, _ Node) error {
		conn, err := r.rowConns.conn(ctx, at)
		if err == nil {
			r.defined[at], err = defineAll(ctx, conn, names)
		}
		return err
	})
}

// glance is a quick first step that compares many small tables in one round trip, and flags those that are equal. It ignores
// errors, because all other tables are compared individually afterwards.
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

// together returns as many of the first jobs as fit into one round trip.
func together(jobs []*job) []*job {
	var size int64
	for i, j := range jobs {
		_, bytes := j.estimate()
		size += bytes
		if size >= togetherBytes {
			return jobs[:i+1]
		}
	}
	return jobs
}

// small reports whether a table can be compared together with others.
func (j *job) small() bool {
	return j.spec.Keys == nil && len(j.opts.Since) == 0 &&
		!slices.ContainsFunc(j.rels, func(r *relation) bool { return r.def.Size.Bytes > glanceBytes })
}

// sumSmall returns the checksum of each table on one node. A checksum is nil if the node lacks the table, the query failed, or
// the table's columns were altered meanwhile.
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
	again := schema.NewRequest(names)
	for _, s := range again.Statements() {
		statements = append(statements, statement{sql: s.SQL, params: s.Params})
	}
	got, err := conns.askAll(ctx, node, statements)
	if err != nil {
		return nil, err
	}
	var answers []db.Answer
	for _, rows := range got[len(which):] {
		answers = append(answers, db.Answer{Rows: rows}) // after a failure, the tables are missing
	}
	now, err := again.Tables(answers)
	if err != nil {
		return nil, err
	}
	sums := make([]*sum, len(jobs))
	for n, rows := range got[:len(which)] {
		j := jobs[which[n]]
		if len(rows) == 0 || j.rels[slices.Index(j.index, node)].def.altered(now[n]) {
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

// glanced flags the table as equal if all nodes have the same checksum.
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

// equalMayChange reports whether reconciling two diverged histories may have to change rows that are equal on all nodes.
func (j *job) equalMayChange() bool {
	return j.spec.Fork != nil && (j.report.Method == Multiset || len(j.spec.Fork.Chosen) > 0)
}
