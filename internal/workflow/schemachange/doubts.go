package schemachange

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/migration/agreed"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A row is in doubt if its value may have the column's old meaning and the correct value is unknown. Records on the source's
// server (marks) store the row's key. They keep the plan unfinished until an operator drops them: a later write proves
// nothing, because it may build on the wrong value.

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

// markDoubts creates the marks for the rows in doubt. Those of an absent writer name it as their author, and are
// replaced when it has applied the change. A target's mark from doubtCasts goes too, since it has the source's values now.
func (r *Run) markDoubts(ctx context.Context, c *columnCopies, rows lateRows) error {
	source := c.source
	for _, f := range c.targets {
		if !f.first {
			continue
		}
		if err := cmp.Or(r.forgetDoubts(ctx, source, f.node), r.forgetDoubts(ctx, f, source.node)); err != nil {
			return err
		}
	}
	byAuthor := map[string][]keyset.Key{}
	for _, row := range rows {
		author := source.node
		if c.absent(row.by.Author) {
			author = row.by.Author
		}
		byAuthor[author] = append(byAuthor[author], row.key)
	}
	for author, keys := range byAuthor {
		m := mark.Schema{Peer: c.targets[0].node, Table: source.mark.Table, Column: source.mark.Column, Author: author}
		if err := r.markRows(ctx, source, m, keys); err != nil {
			return err
		}
	}
	return nil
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

// forgetDoubts removes a column's marks for rows in doubt that were waiting for the given node.
func (r *Run) forgetDoubts(ctx context.Context, f *columnCopy, awaited string) error {
	marks, err := agreed.Marks(ctx, r.Servers[f.node])
	if err != nil {
		return err
	}
	return r.forget(ctx, f.node, slices.DeleteFunc(marks, func(m mark.Schema) bool {
		sameColumn := m.Table == f.mark.Table && m.Column == f.mark.Column
		return !isDoubt(m) || !sameColumn || m.Author != awaited
	}))
}

// markRows lists the rows that still exist. Earlier releases expect a digest of the value after each key.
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

// doubtsLeft returns a fault that lists the rows in doubt.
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

// doubtsIn is doubtsLeft for one column or table. The fault is nil if the column is gone. Its hint is from dismissHint.
func (r *Run) doubtsIn(ctx context.Context, node string, marks []mark.Schema) (*topology.Fault, error) {
	m := marks[0]
	f := &topology.Fault{Code: CodeUnconverted, Node: node, Hint: r.dismissHint(node, m)}
	if rows, _ := m.Doubts(); m.Column == 0 {
		f.Err = fmt.Errorf("%s wrote %s of %s before a migration from %s had reached it, "+
			"and Healer could not convert those rows to the new table definition; "+
			"to see them as they were written, use healer repairs list and healer repairs show (reason %s)",
			node, cmp.Or(listed(marks), "rows"), rows.Table, m.Author, reasonOldShape)
		return f, nil
	}
	c, err := r.openColumn(ctx, node, m)
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, r.forget(ctx, node, marks)
	}
	postgres.Hangup(c.to)
	rows := cmp.Or(listed(marks), "the rows that other nodes wrote during the migration")
	if cast := slices.IndexFunc(marks, func(m mark.Schema) bool { return m.Peer == node }); cast >= 0 {
		rows = "all rows, because " + marks[cast].Author + " was lost before its values were copied"
	}
	f.Err = fmt.Errorf("a migration converted column %s of %s while other nodes were writing to the table; "+
		"unconverted values may remain in %s", c.Name, c.table.Name, rows)
	return f, nil
}

// listed formats the first keys in the marks for a message. It is empty if a mark refers to the whole table.
func listed(marks []mark.Schema) string {
	const most = 200
	var columns, named []string
	for _, m := range marks {
		rows, _ := m.Doubts()
		columns = rows.Columns
		if len(columns) == 0 {
			return ""
		}
		if m.Column != 0 { // without the digest
			columns = columns[:len(columns)-1]
		}
		for _, k := range rows.Keys {
			named = append(named, "("+strings.Join(k[:len(columns)], ", ")+")")
		}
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
