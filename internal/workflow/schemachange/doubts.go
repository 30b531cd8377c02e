package schemachange

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/keyset"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A row is in doubt if its value may have the column's old meaning and the correct value is unknown. Records on the source's
// server (marks) store the row's key and a digest of that value. They keep the plan unfinished until the row gets another value
// or an operator drops them.

// CodeUnconverted is the code of the fault that lists such rows.
const CodeUnconverted = "schema_unconverted"

// mostDoubts is the maximum number of rows that the marks list for a column. With more, the marks refer to the whole table.
const mostDoubts = 5000

func isDoubt(m mark.Schema) bool {
	_, has := m.Doubts()
	return has
}

// InDoubt describes the rows "in doubt": those whose value may have a changed column's old meaning, and whose correct value is
// unknown. It uses only the marks, and returns nil if there are no such rows. An agent shows this until a run of the plan has
// listed the rows.
func InDoubt(q agreed.Question) *planner.Refusal {
	for _, node := range q.Sound {
		for _, m := range q.Now[node].Marks {
			rows, has := m.Doubts()
			if !has {
				continue
			}
			why := fmt.Sprintf("a migration converted the values of a column of %s, but some rows may still have unconverted values", rows.Table)
			if m.Column == 0 {
				why = fmt.Sprintf("%s wrote rows of %s concurrently with a migration, which could not convert them", node, rows.Table)
			}
			return &planner.Refusal{Reason: CodeUnconverted, Node: node, Why: why, Remedy: "healer schema sync lists these rows; the agents will also report them shortly"}
		}
	}
	return nil
}

func digest(value []byte) string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(label(value)))) }

// doubt is a row in doubt. If awaits names an absent node, the row is judged again when that node applies the change.
type doubt struct {
	key    keyset.Key
	awaits string
}

// markDoubts creates the marks for the rows in doubt. They replace the marks that were waiting for one of the current targets.
func (r *Run) markDoubts(ctx context.Context, c *columnCopies) error {
	source := c.source
	marks, err := agreed.Marks(ctx, r.Servers[source.node])
	if err == nil {
		err = r.forget(ctx, source.node, slices.DeleteFunc(marks, func(m mark.Schema) bool {
			return !isDoubt(m) || m.Table != source.mark.Table || m.Column != source.mark.Column ||
				!slices.ContainsFunc(c.targets, func(f *columnCopy) bool { return f.first && f.node == m.Author })
		}))
	}
	byNode := map[string][]keyset.Key{}
	for _, d := range c.doubts {
		node := cmp.Or(d.awaits, source.node)
		byNode[node] = append(byNode[node], d.key)
	}
	for _, f := range c.targets {
		if err == nil && f.first {
			err = r.forgetCasts(ctx, f, source.node)
		}
	}
	for node, keys := range byNode {
		if err == nil {
			err = r.markRows(ctx, source, mark.Schema{Peer: c.targets[0].node, Table: source.mark.Table, Column: source.mark.Column, Author: node}, keys)
		}
	}
	return err
}

// doubtCasts marks a whole column as in doubt if the node has only cast it and the origin was lost before its values were copied.
// This mark outlives the column's own mark, which is removed if the origin is dropped from the cluster.
func (r *Run) doubtCasts(ctx context.Context, node string) error {
	marks, err := agreed.Marks(ctx, r.Servers[node])
	for _, m := range marks {
		if err == nil && m.Peer == m.Author && !slices.Contains(r.Sound, m.Author) && onlyCast(m.Meaning) {
			err = r.doubtColumn(ctx, node, m)
		}
	}
	return err
}

func (r *Run) doubtColumn(ctx context.Context, node string, m mark.Schema) error {
	c, err := r.openColumn(ctx, node, m)
	if err != nil || c == nil {
		return err
	}
	defer postgres.Hangup(c.to)
	m.Peer = node
	return postgres.Wrap(node, createMarks(ctx, c.to, m.Doubting(r.Servers[node].Database(), mark.Rows{Table: c.table.Name})))
}

// forgetCasts removes the mark of doubtCasts from a target that has received the origin's values after all.
func (r *Run) forgetCasts(ctx context.Context, f *columnCopy, origin string) error {
	marks, err := agreed.Marks(ctx, r.Servers[f.node])
	if err != nil {
		return err
	}
	return r.forget(ctx, f.node, slices.DeleteFunc(marks, func(m mark.Schema) bool {
		return !isDoubt(m) || m.Table != f.mark.Table || m.Column != f.mark.Column || m.Peer != f.node || m.Author != origin
	}))
}

func (r *Run) markRows(ctx context.Context, source *columnCopy, m mark.Schema, keys []keyset.Key) error {
	slices.SortFunc(keys, slices.Compare)
	values, err := lookUp(ctx, source.to, source.table, keys, "t."+schema.QuoteIdent(source.Name))
	rows := mark.Rows{Table: source.table.Name, Columns: append(schema.KeyNames(source.table.Keys[0].Columns), source.Name)}
	for i, value := range values {
		if value != nil {
			rows.Keys = append(rows.Keys, append(slices.Clone(keys[i]), digest(value[0])))
		}
	}
	if err != nil || len(rows.Keys) == 0 {
		return postgres.Wrap(source.node, err)
	}
	if len(rows.Keys) > mostDoubts {
		rows = mark.Rows{Table: rows.Table}
	}
	return postgres.Wrap(source.node, createMarks(ctx, source.to, m.Doubting(r.Servers[source.node].Database(), rows)))
}

// doubtsLeft removes the marks whose rows are no longer in doubt, and returns a fault that lists the remaining rows.
func (r *Run) doubtsLeft(ctx context.Context) error {
	var all *topology.Fault
	for _, node := range r.Sound {
		marks, err := agreed.Marks(ctx, r.Servers[node])
		if err != nil {
			return err
		}
		columns := map[mark.Schema][]mark.Schema{}
		for _, m := range marks {
			if column := (mark.Schema{Table: m.Table, Column: m.Column}); isDoubt(m) {
				columns[column] = append(columns[column], m)
			}
		}
		for _, column := range slices.SortedFunc(maps.Keys(columns), mark.Schema.Compare) {
			switch f, err := r.doubtsIn(ctx, node, columns[column]); {
			case err != nil:
				return err
			case all == nil:
				all = f
			case f != nil:
				all.Err, all.Hint = fmt.Errorf("%w; %w", all.Err, f.Err), all.Hint+"; "+f.Hint
			}
		}
	}
	if all == nil {
		return nil
	}
	all.Hint = "check these rows, and correct any unconverted or missing value (on any node); when all are correct, clear this warning " + all.Hint
	return all
}

// doubtsIn is doubtsLeft for one column. The fault is nil if no row is left. Its hint has only the statement from dismissHint.
func (r *Run) doubtsIn(ctx context.Context, node string, marks []mark.Schema) (*topology.Fault, error) {
	if marks[0].Column == 0 {
		return r.lost(node, marks), nil
	}
	c, err := r.openColumn(ctx, node, marks[0])
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, r.forget(ctx, node, marks)
	}
	defer postgres.Hangup(c.to)
	var left []keyset.Key
	var resolved []mark.Schema
	unnamed := false
	for _, m := range marks {
		rows, _ := m.Doubts()
		if len(rows.Columns) != len(c.table.Keys[0].Columns)+1 {
			unnamed = true
			continue
		}
		keys, err := c.unchanged(ctx, rows)
		if err != nil {
			return nil, postgres.Wrap(node, err)
		}
		left = append(left, keys...)
		if len(keys) == 0 {
			resolved = append(resolved, m)
		}
	}
	if err := r.forget(ctx, node, resolved); err != nil || len(left) == 0 && !unnamed {
		return nil, err
	}
	return r.unconverted(c, marks, left, unnamed), nil
}

// unchanged returns the rows in doubt that still have the doubtful value.
func (c *markedColumn) unchanged(ctx context.Context, rows mark.Rows) (left []keyset.Key, _ error) {
	last := len(rows.Columns) - 1
	var keys []keyset.Key
	for _, k := range rows.Keys {
		keys = append(keys, k[:last])
	}
	values, err := lookUp(ctx, c.to, c.table, keys, "t."+schema.QuoteIdent(c.Name))
	for i, value := range values {
		if value != nil && digest(value[0]) == rows.Keys[i][last] {
			left = append(left, keys[i])
		}
	}
	return left, err
}

func (r *Run) unconverted(c *markedColumn, marks []mark.Schema, keys []keyset.Key, unnamed bool) *topology.Fault {
	rows := rowsWith(schema.KeyNames(c.table.Keys[0].Columns), keys)
	cast := slices.IndexFunc(marks, func(m mark.Schema) bool { return m.Peer == c.node })
	switch {
	case cast >= 0:
		rows = "all rows, because " + marks[cast].Author + " was lost before its values were copied"
	case unnamed:
		rows = "the rows that other nodes wrote during the migration"
	}
	return &topology.Fault{
		Code: CodeUnconverted, Node: c.node,
		Err:  fmt.Errorf("a migration converted column %s of %s while other nodes were writing to the table; unconverted values may remain in %s", c.Name, c.table.Name, rows),
		Hint: r.dismissHint(c.node, marks[0]),
	}
}

// rowsWith formats the keys of the first rows for a message.
func rowsWith(columns []string, keys []keyset.Key) string {
	const most = 200
	var named []string
	for _, k := range keys {
		named = append(named, "("+strings.Join(k, ", ")+")")
	}
	named = slices.Compact(slices.Sorted(slices.Values(named)))
	rows := fmt.Sprintf("the rows with (%s) = %s", strings.Join(columns, ", "), strings.Join(named[:min(len(named), most)], " "))
	if len(named) > most {
		rows += fmt.Sprintf(", and %d more", len(named)-most)
	}
	return rows
}

// dismissHint returns the statement with which an operator removes all marks for rows in doubt in m's table and column.
func (r *Run) dismissHint(node string, m mark.Schema) string {
	prefix := mark.DoubtsOf(r.Servers[node].Database(), m.Table, m.Column)
	return fmt.Sprintf("on %s: SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE starts_with(roname, %s)", node, db.QuoteLiteral(prefix))
}
