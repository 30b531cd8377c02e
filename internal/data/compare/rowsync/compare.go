package rowsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

// run is one comparison, of any number of tables.
type run struct {
	opts     Options
	nodes    []Node
	rowConns *connSet
	// readers read a table in parallel.
	readers []*connSet
	// defined holds, for each node, the table definitions that could be read.
	defined []map[topology.TableName]*definition

	// leastDense is the minimum number of keys for which hashing their table is considered. If it is 0, keys are always looked
	// up, because the caller may spell them in any way.
	leastDense int
	// resolvesDuplicates is set if the permit lets a repair choose between two rows with the same unique value.
	resolvesDuplicates bool

	// jobs has one entry for each table. parents maps each to the tables that it references, and is nil until a row is to be
	// repaired.
	jobs    []*job
	parents map[*job][]*job

	reporting sync.Mutex
	now       Progress
}

// Scan compares the tables on two or more nodes. If it returns an error, the comparison is incomplete, and the report holds
// what was found until then. An error that affects only one table is reported as that table's Problem instead.
func Scan(ctx context.Context, nodes []Node, tables []Spec, opts Options) (Report, error) {
	report, _, err := newRun(nodes, opts).scanTables(ctx, tables)
	return report, err
}

// scanTables is Scan, and also returns the job of each table in the report. It closes the run.
func (r *run) scanTables(ctx context.Context, tables []Spec) (Report, []*job, error) {
	if len(r.nodes) < 2 {
		return Report{}, nil, codes.New("one_node").
			Errorf("a comparison needs at least two nodes, but got only %d", len(r.nodes))
	}
	defer r.close(ctx)
	report := newReport(r.opts, nil, time.Now())
	for _, n := range r.nodes {
		report.Nodes = append(report.Nodes, n.Name)
	}
	jobs, err := r.prepare(ctx, tables)
	if err == nil && slices.ContainsFunc(jobs, (*job).fit) {
		// Wait for replication first: rows may be equal only because a change has not arrived yet.
		err = r.barrier(ctx)
		if err == nil {
			r.glance(ctx, jobs)
			dropEqualKeys(ctx, jobs)
			r.sift(ctx, jobs)
		}
	}
	r.jobs = jobs
	for i := 0; err == nil && i < len(jobs); i++ {
		err = jobs[i].start(ctx)
	}
	if err == nil {
		err = r.repairDependent(ctx)
	}
	for _, j := range jobs {
		if err != nil && j.fit() && !j.equal && (!j.finished || len(j.dependent) > 0) {
			j.report.Problem = "the comparison was interrupted"
		}
		report.Tables = append(report.Tables, j.report)
		report.Differences = append(report.Differences, j.rows...)
	}
	for _, n := range r.nodes {
		if why := n.History.Problem(); why != nil {
			report.Notes = append(report.Notes, fmt.Sprintf("the WAL of %s could not be read to decide which row versions are right: %v", n.Name, why))
		}
	}
	report.end(err)
	return report, jobs, err
}

// newRun returns the state for one comparison, which connects on first use. The caller must close it.
func newRun(nodes []Node, opts Options) *run {
	nodes = slices.SortedFunc(slices.Values(nodes), func(a, b Node) int { return strings.Compare(a.Name, b.Name) })
	r := &run{opts: opts.complete(), nodes: nodes}
	r.defined = make([]map[topology.TableName]*definition, len(nodes))
	r.rowConns = newConnSet(nodes, r.opts.BlockTimeout)
	for range r.opts.Concurrency {
		r.readers = append(r.readers, newConnSet(nodes, r.opts.BlockTimeout, withoutIndexes()...))
	}
	return r
}

func (r *run) close(ctx context.Context) {
	for _, c := range append(r.readers, r.rowConns) {
		c.close(ctx)
	}
}

// withoutIndexes returns the settings for reading whole tables. They avoid indexes, because a corrupt index may hide a row.
func withoutIndexes() []string {
	return []string{"enable_indexscan = off", "enable_indexonlyscan = off"}
}

// fit reports whether the table can be compared.
func (j *job) fit() bool { return j.report.Problem == "" && !j.leave }

func (r *run) barrier(ctx context.Context) error {
	if err := r.opts.Barrier(ctx); err != nil {
		return fmt.Errorf("cannot compare rows until replication has caught up: %w", err)
	}
	return nil
}

// problem records an error that affects only this table in the report, and returns nil. It returns any other error.
func (j *job) problem(err error) error {
	if err == nil || !ofTable(err) {
		return err
	}
	j.report.Problem, j.report.ProblemOn = err.Error(), bykey.NodeOf(err)
	j.report.Migrated = len(j.rels) > 0 && migrated(err)
	var pg *pgconn.PgError
	if errors.As(err, &pg) && pg.Code == "57014" {
		j.report.Problem = fmt.Sprintf("reading a block of rows took longer than %s: run healer verify with a higher --block-timeout or a lower --block-rows", j.opts.BlockTimeout)
	}
	return nil
}

// prepare reads the definitions of the tables on all nodes.
func (r *run) prepare(ctx context.Context, tables []Spec) ([]*job, error) {
	r.readDefinitions(ctx, tables)
	var jobs []*job
	for _, spec := range tables {
		j := &job{run: r, spec: spec, deleted: r.opts.Deleted, given: map[string]int64{}, left: map[string]bool{}}
		j.report = Table{Table: spec.Name.String(), Rows: map[string]int64{}, Problem: spec.Problem}
		jobs = append(jobs, j)
		if spec.Problem != "" {
			continue
		}
		if err := j.problem(j.define(ctx)); err != nil {
			return jobs, err
		}
		j.leaveAlone()
		if j.leave {
			continue
		}
		rows, _ := j.estimate()
		r.now.Total += rows
	}
	return jobs, nil
}

// leaveAlone decides whether to skip a table for which some operation, such as DELETE, is not replicated. A table without a
// key is never skipped: it may be limited to INSERT out of necessity rather than by choice.
func (j *job) leaveAlone() {
	if len(j.spec.Omits) == 0 || j.report.Problem != "" || j.report.Method == Multiset {
		return
	}
	note := strings.Join(j.spec.Omits, ", ") + " is not replicated: its rows may differ on purpose"
	j.leave = j.opts.Purposeful
	if j.leave {
		note += ", so it is left alone"
	}
	j.report.Notes = append(j.report.Notes, note)
}

// define reads the table's definition on its nodes, and chooses how to compare it.
func (j *job) define(ctx context.Context) error {
	var defs []*definition
	for at, n := range j.run.nodes {
		if j.spec.Nodes != nil && !slices.Contains(j.spec.Nodes, n.Name) {
			j.report.LeftOut = append(j.report.LeftOut, n.Name)
			continue
		}
		d := j.defined[at][j.spec.Name]
		if d == nil {
			conn, err := j.rowConns.conn(ctx, at)
			if err != nil {
				return err
			}
			d, err = define(ctx, conn, j.spec.Name)
			if err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
		}
		j.nodes, j.index = append(j.nodes, n), append(j.index, at)
		defs = append(defs, d)
	}
	if len(defs) < 2 {
		j.report.Problem = "the table is on only one of the compared nodes"
		return nil
	}
	key := sharedKey(defs)
	method, why := choose(key)
	columns, odd := sharedColumns(defs, j.spec.Columns)
	for _, k := range key {
		if !slices.Contains(columns, k) {
			columns = append(columns, k) // a key that is not published, or is generated
		}
	}
	j.report.Method, j.report.Key = method, key
	if why != "" {
		if j.opts.Repair && !j.opts.Copies {
			why += ", and not repaired"
		}
		j.report.Notes = append(j.report.Notes, why)
	}
	if len(odd) > 0 {
		j.report.Notes = append(j.report.Notes, "not compared, because not on all nodes: column "+strings.Join(odd, ", "))
	}
	if len(j.spec.Filters) > 0 {
		j.report.Notes = append(j.report.Notes, "only rows that pass the row filter are compared: "+strings.Join(j.spec.Filters, " AND "))
	}
	if len(columns) == 0 && len(odd) > 0 {
		j.report.Problem = "the table has no column that exists on all nodes"
	}
	hashed := hashable(defs, columns)
	if j.opts.Exact {
		hashed = nil
	}
	for _, d := range defs {
		j.rels = append(j.rels, &relation{
			def: d, columns: columns, hashed: hashed, key: key, filter: strings.Join(j.spec.Filters, ") AND ("),
		})
	}
	return nil
}

// progress adds to the counts of compared and differing rows, and passes the new totals to the caller's Progress function.
func (r *run) progress(table string, rows, differing int64) {
	r.reporting.Lock()
	defer r.reporting.Unlock()
	r.now.Table = table
	r.now.Rows += rows
	r.now.Differing += differing
	r.now.Total = max(r.now.Total, r.now.Rows)
	r.opts.Progress(r.now)
}
