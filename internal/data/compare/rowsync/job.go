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
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// job is the comparison of one table.
type job struct {
	*run
	spec  Spec
	nodes []Node
	// index has the positions of the table's nodes among all nodes.
	index  []int
	rels   []*relation
	layout layout
	// leave is set if the table is not compared, because its rows may differ on purpose.
	leave bool
	// equal is set once the table is known to be equal.
	equal bool
	// started is set once its comparison has begun, finished if that has not broken off.
	started, finished bool
	// sifted is set once sift has read the listed keys. unequal holds those whose rows differed then.
	sifted  bool
	unequal []keyset.Key
	// pass counts the earlier passes over the table. explained holds the rows that differed in the last pass but then proved
	// equal, with each node's version.
	pass      int
	explained map[string]string
	// deleted says which missing rows were deleted.
	deleted []bykey.Deletion
	// aside holds the rows whose repair a constraint has rejected so far.
	aside []keyset.Key
	// dependent holds the rows whose repair waits for rows of other tables; see related.go.
	dependent []keyset.Key
	// described holds, for a table without a key, the differences of the dependent rows as first found, by row ID.
	described map[string]Difference
	// left holds recently written rows that still differ. The table scan finds them again, and must not report them twice.
	left map[string]bool

	mu sync.Mutex
	// counts is set once the rows on each node have been counted. given is how many rows repairs added to each node before that.
	counts bool
	given  map[string]int64
	report Table
	rows   []Difference
}

// rowsPerBarrier is how many rows are compared in one batch, which shares its waits for replication.
const rowsPerBarrier = 4000

// estimate returns the most rows and bytes that the table has on any node.
func (j *job) estimate() (rows, bytes int64) {
	for _, r := range j.rels {
		rows, bytes = max(rows, r.def.Size.Rows), max(bytes, r.def.Size.Bytes)
	}
	return rows, bytes
}

// passes is the maximum number of passes over a table whose differing rows turn out to be in transit.
const passes = 3

// compare compares the table by its method. Rows that differed at first and are equal now were only being replicated. But an
// extra row on one node may have been written again meanwhile, and so have moved to a bucket that was equal. The table is
// therefore read again until all buckets are equal or a real difference is found.
func (j *job) compare(ctx context.Context) error {
	if keys, ok := j.named(); ok {
		return j.compareNamed(ctx, keys)
	}
	rows, bytes := j.estimate()
	j.layout = layoutFor(j.opts, rows, bytes)
	method := j.inBuckets
	if j.report.Method == Multiset {
		method = j.multiset
	}
	if err := j.recent(ctx); err != nil {
		return err
	}
	passes := passes
	sumsDiffer := j.spec.Fork != nil && len(j.rels[0].def.Deltas()) > 0 // on purpose, until a last scan corrects them
	if j.opts.Once || sumsDiffer {
		passes = 1
	}
	for j.pass = range passes {
		alike, err := method(ctx)
		if err != nil {
			return err
		}
		if alike || j.known() {
			break
		}
	}
	if err := j.addedOnBothSides(ctx); err != nil {
		return err
	}
	return j.finish(ctx)
}

// known reports whether the table is already known to differ.
func (j *job) known() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.report.Differing+j.report.Unsettled+j.report.Unexplored > 0 || len(j.aside)+len(j.dependent) > 0
}

// unaltered returns an error if the table's columns were changed during the comparison.
func (j *job) unaltered(ctx context.Context) error {
	return parallel.Each(j.nodes, func(i int, n Node) error {
		conn, err := j.rowConns.conn(ctx, j.index[i])
		if err != nil {
			return err
		}
		now, err := schema.Read(ctx, conn, []topology.TableName{j.spec.Name})
		if err == nil && now[0] == nil {
			err = errNoTable
		}
		if err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		if j.rels[i].def.altered(now[0]) {
			return codes.New("table_altered").On(n.Name).Transient().
				Errorf("the table's columns were altered while it was compared: compare it again")
		}
		return nil
	})
}

// counted adds to the number of rows read on one node.
func (j *job) counted(at int, rows int64) {
	if j.pass > 0 {
		return
	}
	j.mu.Lock()
	j.report.Rows[j.nodes[at].Name] += rows
	j.mu.Unlock()
	if at == 0 {
		j.progress(j.spec.Name.String(), rows, 0)
	}
}

// enough reports whether the search for differences may stop.
func (j *job) enough() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.opts.Repair && j.opts.Found == nil && j.report.Differing >= int64(j.opts.MaxDifferences)
}

// found records a difference.
func (j *job) found(d Difference) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.report.count(d)
	j.restored(d)
	j.progress(j.spec.Name.String(), 0, 1)
	if len(j.rows) < j.opts.MaxDifferences {
		j.rows = append(j.rows, d)
		j.report.Listed++
	}
}

// compareRows compares rows, and repairs them if asked to. A row whose repair a constraint rejects is set aside, because the
// row that blocks it may be in a later batch.
func (j *job) compareRows(ctx context.Context, keys []keyset.Key) error {
	keys = slices.DeleteFunc(slices.Clone(keys), func(k keyset.Key) bool { return j.left[k.ID()] })
	rows, err := j.compareSet(ctx, j.rowSet(keys))
	for _, r := range rows {
		if r.State == bykey.RowDiffers && len(j.opts.Since) > 0 && !j.counts {
			j.left[r.Key.ID()] = true
		}
		if j.postpone(r) {
			continue
		}
		if _, refused := errors.AsType[*pgconn.PgError](r.Problem); refused && len(j.aside) < mostAside {
			j.aside = append(j.aside, r.Key)
			continue
		}
		j.found(DifferenceOf(j.spec.Name, r))
	}
	return err
}

// mostAside limits how many rows that have swapped unique values are repaired together.
const mostAside = 200_000

// finish repairs the rows that were set aside, all together, and checks that the table was not altered during the comparison.
func (j *job) finish(ctx context.Context) error {
	if len(j.dependent) > 0 { // the row that blocks them may be a dependent one
		j.dependent = append(j.dependent, j.aside...)
	} else if len(j.aside) > 0 {
		rows, err := j.compareSet(ctx, j.rowSet(j.aside))
		for _, r := range rows {
			if !j.postpone(r) {
				j.found(DifferenceOf(j.spec.Name, r))
			}
		}
		if err != nil {
			return err
		}
	}
	return j.unaltered(ctx)
}

func (j *job) rowSet(keys []keyset.Key) bykey.RowSet {
	return bykey.RowSet{Table: j.spec.Name, KeyColumns: j.rels[0].key, Keys: keys, Columns: j.rels[0].columns, Deleted: j.deleted}
}

func (j *job) compareSet(ctx context.Context, set bykey.RowSet) ([]bykey.Divergence, error) {
	if j.opts.Repair {
		if err := j.parentsFirst(ctx); err != nil {
			return nil, err
		}
		if err := j.opts.Guard(ctx); err != nil {
			return nil, err
		}
	}
	peers, err := j.peers(ctx)
	if err != nil {
		return nil, err
	}
	set.Fork = j.spec.Fork
	rows, err := bykey.CompareRows(ctx, peers, set, j.opts.Barrier, j.policy(j))
	for _, r := range rows {
		if j.opts.Found != nil {
			j.opts.Found(set, r)
		}
	}
	return rows, err
}

// policy returns the limits and conflict rules with which rows of these tables are compared by key. It resolves duplicates only
// if none of the tables may differ by design.
func (r *run) policy(tables ...*job) bykey.Policy {
	policy := r.opts.policy()
	policy.Batch = rowsPerBarrier
	if r.resolvesDuplicates && !slices.ContainsFunc(tables, (*job).mayDifferByDesign) {
		return bykey.WithDuplicateResolution(policy)
	}
	return policy
}

// mayDifferByDesign reports whether a node may have rows of the table that were never meant to reach the other nodes.
func (j *job) mayDifferByDesign() bool {
	return len(j.spec.Filters)+len(j.spec.Omits)+len(j.deleted) > 0 || j.spec.Fork != nil
}

// peers returns the table's nodes, with the connections that all tables share.
func (j *job) peers(ctx context.Context) ([]bykey.Peer, error) {
	var out []bykey.Peer
	for _, n := range j.nodes {
		i := slices.IndexFunc(j.rowConns.nodes, func(o Node) bool { return o.Name == n.Name })
		conn, err := j.rowConns.conn(ctx, i)
		if err != nil {
			return nil, err
		}
		out = append(out, bykey.Peer{Node: n.Name, Conn: conn, Authors: n.Authors, Gate: n.Gate, History: n.History})
	}
	return out, nil
}

// DifferenceOf converts the result of package bykey for one row to a Difference.
func DifferenceOf(table topology.TableName, r bykey.Divergence) Difference {
	d := Difference{
		Table: table.String(), Key: r.Key, State: string(r.State), Winner: r.Winner, Losers: r.Losers, Reason: r.Reason,
	}
	for _, v := range r.Versions {
		out := Version{Node: v.Node, Digest: short(v.Digest), Author: v.Author, At: moment(v.At), Undated: v.Undated}
		if v.Present {
			out.Copies = 1
		}
		d.Versions = append(d.Versions, out)
	}
	if r.Problem != nil {
		d.Problem, d.ProblemOn = r.Problem.Error(), bykey.NodeOf(r.Problem)
	}
	return d
}

func short(digest string) string { return digest[:min(len(digest), 32)] }

func moment(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

// migrated reports whether an error says that a table was dropped, renamed or altered.
func migrated(err error) bool {
	if fault, is := errors.AsType[*topology.Fault](err); is && slices.Contains([]string{"table_missing", "table_altered"}, fault.Code) {
		return true
	}
	const undefinedTable, undefinedColumn = "42P01", "42703"
	pg, is := errors.AsType[*pgconn.PgError](err)
	return errors.Is(err, errNoTable) || is && (pg.Code == undefinedTable || pg.Code == undefinedColumn)
}

// ofTable reports whether an error concerns only one table, so that the others can still be
// compared.
func ofTable(err error) bool {
	if errors.Is(err, errNoTable) {
		return true
	}
	var fault *topology.Fault
	if errors.As(err, &fault) {
		return slices.Contains([]string{"key_differs", "table_missing", "source_unknown", "table_altered", "index_corrupt", CodeCopying}, fault.Code)
	}
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return false
	}
	// These classes affect the whole server: shutdown, lost connection, insufficient resources.
	for _, class := range []string{"57P", "08", "53"} {
		if strings.HasPrefix(pg.Code, class) {
			return false
		}
	}
	return true
}
