package schemachange

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// values is the step that gives each marked column (one whose change is recorded on the server as unfinished) the values of its
// source. An origin may itself have got the column from another node, so the columns are handled separately for each origin.
func (r *Run) values(ctx context.Context, _ string) (executor.Result, error) {
	for _, node := range r.Sound {
		if err := cmp.Or(r.fill(ctx, node), r.doubtCasts(ctx, node)); err != nil {
			return executor.Result{}, err
		}
	}
	marks, err := r.stableMarks(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	marked, err := r.markedColumns(ctx, marks)
	if err != nil {
		return executor.Result{}, err
	}
	var gap error
	if len(marked) > 0 {
		gap = r.openGap(ctx)
	}
	if gap != nil && len(r.Work.Targets) == 0 {
		return executor.Result{}, gap
	}
	columns, authors := byColumn(marked)
	var replaced int64
	for range authors {
		for _, column := range columns {
			set, err := r.syncColumn(ctx, column, slices.Concat(columns...))
			replaced += set
			if err != nil {
				return executor.Result{}, err
			}
		}
	}
	if err := r.unmark(ctx, marks, func(m mark.Schema) bool { return m.Column != 0 && gap == nil }); err != nil { // an open gap's rows need another pass
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("%d values were replaced", replaced), Figures: map[string]int64{executor.FigureRepaired: replaced}}, nil
}

// openGap returns an error while only some of the healthy nodes have the last transactions of an absent node. A recovery replays
// those with the table definition under which they were written, and cannot verify them until they have received their new
// values.
func (r *Run) openGap(ctx context.Context) error {
	if len(r.Sound) == len(r.Config.Nodes) {
		return nil
	}
	now, err := r.nodes.Now(ctx)
	if err != nil {
		return err
	}
	for _, absent := range r.Config.Names() {
		positions := map[topology.LSN]bool{}
		for _, node := range r.Sound {
			if _, sub, err := now.Subscription(node, absent); err == nil && !slices.Contains(r.Sound, absent) {
				positions[sub.Progress] = true
			}
		}
		if len(positions) > 1 {
			return codes.New("gap_open").Conflict().
				Errorf("the migration must wait for the recovery of %s: Healer can copy the values of its new columns "+
					"only after all nodes have the last transactions of %[1]s", absent)
		}
	}
	return nil
}

// byColumn groups marked columns by name and origin, and counts the origins. If a node has changed a column twice, the later mark
// is kept.
func byColumn(marked []*columnCopy) (out [][]*columnCopy, authors int) {
	seen := map[string]bool{}
	for _, c := range marked {
		seen[c.mark.Author] = true
		at := slices.IndexFunc(out, func(all []*columnCopy) bool {
			return all[0].table.Name == c.table.Name && all[0].Name == c.Name && all[0].mark.Author == c.mark.Author
		})
		if at < 0 {
			at, out = len(out), append(out, nil)
		}
		if i := slices.IndexFunc(out[at], func(o *columnCopy) bool { return o.node == c.node }); i >= 0 {
			c.supersede(out[at][i])
			out[at] = slices.Delete(out[at], i, i+1)
		}
		out[at] = append(out[at], c)
	}
	return out, len(seen)
}

// syncColumn gives one column the same values on all nodes: it corrects stale values, copies the source's values, and records the
// rows whose correct values are unknown (see doubts.go). marked are the column's copies that have the same origin; all are the
// copies of all marked columns.
func (r *Run) syncColumn(ctx context.Context, marked, all []*columnCopy) (int64, error) {
	c, err := r.openCopies(ctx, marked)
	defer c.close()
	if err != nil || c.source == nil || len(c.targets) == 0 {
		return 0, err
	}
	c.marked = slices.DeleteFunc(all, func(m *columnCopy) bool { return m.table.Name != marked[0].table.Name || m.Name != marked[0].Name })
	search := c.changesMeaning()
	var late lateRows
	if c.converts() {
		late, err = r.findLate(ctx, c)
		search = len(late) > 0
		if search {
			err = r.correctLate(ctx, c, late)
		}
		if err != nil {
			return c.replaced, err
		}
	}
	for _, f := range c.targets {
		if err := r.copyValues(ctx, c, f); err != nil {
			return c.replaced, err
		}
	}
	if search {
		late, err = r.leftInDoubt(ctx, c)
	}
	if err != nil {
		return c.replaced, err
	}
	for _, m := range marked {
		m.first = false
	}
	return c.replaced, r.markDoubts(ctx, c, late)
}

// copyValues replaces a column's values in the row versions that a target has now. Once all nodes have applied each other's
// commits, the source has these versions or later ones. Later versions include the column on all nodes, so replication makes them
// equal, except for TOAST values: see copyUnsent.
func (r *Run) copyValues(ctx context.Context, c *columnCopies, f *columnCopy) error {
	got, err := db.Query(ctx, f.to, `SELECT pg_snapshot_xmax(s)::xid, ARRAY(SELECT pg_snapshot_xip(s)::xid) FROM pg_current_snapshot() s`)
	if err != nil {
		return postgres.Wrap(f.node, err)
	}
	if err := r.barrier(ctx); err != nil {
		return err
	}
	older := fmt.Sprintf("age(t.xmin) > age('%s'::xid) AND t.xmin <> ALL ('%s'::xid[])", got[0][0], got[0][1])
	keys, err := r.differing(ctx, c.source, f)
	if err != nil {
		return err
	}
	var later []laterRow
	for batch := range slices.Chunk(keys, valuesAtOnce) {
		has, wanted, err := c.pair(ctx, f, batch, older)
		if err != nil {
			return err
		}
		for i, v := range has {
			if v != nil && !v.chosen && max(len(v.value), len(wanted[i].value)) > alwaysInline && label(v.value) != label(wanted[i].value) {
				later = append(later, laterRow{v.key, digest(v.value), digest(wanted[i].value)})
			}
		}
		if err := r.copyDiffering(ctx, c, f, has, wanted, older); err != nil {
			return err
		}
	}
	return r.copyUnsent(ctx, c, f, later)
}

// differing returns the keys of the rows whose values in the column differ between two nodes, or that change too often to
// compare.
func (r *Run) differing(ctx context.Context, source, f *columnCopy) (keys []keyset.Key, _ error) {
	key := schema.KeyNames(f.table.Keys[0].Columns)
	if slices.Contains(key, f.Name) {
		return nil, nil
	}
	var mu sync.Mutex
	options := rowsync.Options{
		Cluster: r.Config.Cluster, Winner: rowsync.Source(source.node), Barrier: r.barrier, Rounds: 2,
		Found: func(set bykey.RowSet, row bykey.Divergence) {
			mu.Lock()
			defer mu.Unlock()
			if order := keyset.Permutation(key, set.KeyColumns); order != nil {
				keys = append(keys, permuted(row.Key, order))
			}
		},
	}
	spec := rowsync.Spec{Name: f.table.Name, Columns: append(slices.Clone(key), f.Name)}
	found, err := rowsync.Run(ctx, r.nodes.Group(source.node, f.node), rowsync.Tables(spec), rowsync.Mode{Permit: r.nodes.Repair, Options: options})
	if err != nil {
		return nil, err
	}
	return keys, rowsync.Outcome{Skipped: found.Skipped}.Err()
}

// pair reads rows on the source and then on a target, where chosen is set if they meet the condition. has is nil for a row that
// either node lacks.
func (c *columnCopies) pair(ctx context.Context, f *columnCopy, keys []keyset.Key, condition string) (has, wanted []*version, err error) {
	wanted, err = c.source.versions(ctx, keys, "true")
	if err != nil {
		return nil, nil, err
	}
	has, err = f.versions(ctx, keys, condition)
	for i := range has {
		if wanted[i] == nil {
			has[i] = nil
		}
	}
	return has, wanted, err
}

// alwaysInline is the length up to which a value is never stored out of line, because a TOAST pointer would be just as long.
const alwaysInline = 18

// laterRow is a row that was written during the copy, with the digests of its values on the target and on the source.
type laterRow struct {
	key         keyset.Key
	has, wanted string
}

// copyUnsent copies the values that still differ, unchanged on both nodes, after replication has caught up. This is needed
// because an UPDATE does not replicate an out-of-line (TOAST) value that it does not change.
func (r *Run) copyUnsent(ctx context.Context, c *columnCopies, f *columnCopy, rows []laterRow) error {
	if len(rows) == 0 {
		return nil
	}
	if err := r.barrier(ctx); err != nil {
		return err
	}
	for batch := range slices.Chunk(rows, valuesAtOnce) {
		keys := make([]keyset.Key, len(batch))
		for i, row := range batch {
			keys[i] = row.key
		}
		has, wanted, err := c.pair(ctx, f, keys, "true")
		if err != nil {
			return err
		}
		for i, row := range batch {
			if has[i] == nil || digest(has[i].value) != row.has || digest(wanted[i].value) != row.wanted {
				has[i] = nil
			}
		}
		if err := r.copyDiffering(ctx, c, f, has, wanted, "true"); err != nil {
			return err
		}
	}
	return nil
}

// copyDiffering writes the source's values into the target's rows, where they still meet the condition.
func (r *Run) copyDiffering(ctx context.Context, c *columnCopies, f *columnCopy, has, wanted []*version, condition string) error {
	var differing []replacement
	for i, v := range has {
		if v != nil && c.differs(v, wanted[i]) {
			differing = append(differing, replacement{v, wanted[i].value, v.value != nil && (v.written || !f.savedWhole())})
		}
	}
	n, err := r.replace(ctx, f, differing, condition, reasonComputed)
	c.replaced += n
	return err
}

// differs reports whether a target's row should get the source's value.
func (c *columnCopies) differs(has, wanted *version) bool {
	// In a conflict the nodes have different writes of the row, and each keeps its own value.
	conflict := has.written && wanted.by.Author != c.source.node && wanted.by.Author != db.Deployment && wanted.by.At != has.by.At
	return has.chosen && !conflict && label(has.value) != label(wanted.value)
}
