package step

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// Marker stores marks: records on a server that rows still have to be compared. *engine.Engine satisfies it.
type Marker interface {
	Owe(ctx context.Context, node, other, origin string) error
	OweRows(ctx context.Context, node, other, origin string, rows mark.Rows) error
}

// MarkUnsent returns a function to call before rows are repaired or removed. It marks them for a later
// comparison with the plan's node, because Healer's writes are not replicated to that node. All laggards and
// sources get the marks, in case one of them is lost too.
func MarkUnsent(e Marker, p planner.Plan) func(context.Context, bykey.RowSet) error {
	return func(ctx context.Context, set bykey.RowSet) error {
		return MarkForComparison(ctx, e, markHolders(p), p.Node, set)
	}
}

// MarkForComparison records on some nodes that the rows have to be compared with a lost one when it is back.
func MarkForComparison(ctx context.Context, e Marker, on []string, lost string, set bykey.RowSet) error {
	rows := mark.Rows{Table: set.Table}
	if !set.Whole {
		rows.Columns = set.KeyColumns
		for _, k := range set.Keys {
			rows.Keys = append(rows.Keys, k)
		}
	}
	for _, node := range on {
		if err := e.OweRows(ctx, node, lost, lost, rows); err != nil {
			return err
		}
	}
	return nil
}

// markHolders returns the survivors that store the marks of a recovery: its sources and laggards, or all survivors if nothing
// is replayed. Nodes that have been lost since are omitted.
func markHolders(p planner.Plan) (out []string) {
	for _, l := range p.Lanes {
		out = append(out, l.Source, l.Target)
	}
	out = slices.DeleteFunc(out, func(n string) bool { return !slices.Contains(p.Survivors, n) })
	if len(out) == 0 {
		out = slices.DeleteFunc(slices.Clone(p.Survivors), func(n string) bool { return n == p.Node })
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// AddRows adds rows of a table to those that are to be compared.
func AddRows(to []rowsync.Spec, spec rowsync.Spec, rows mark.Rows) []rowsync.Spec {
	i := slices.IndexFunc(to, func(s rowsync.Spec) bool { return s.Name == spec.Name })
	if i < 0 {
		spec.KeyColumns, spec.Keys = rows.Columns, nil
		for _, k := range rows.Keys {
			spec.Keys = append(spec.Keys, k)
		}
		return append(to, spec)
	}
	have := &to[i]
	if have.Keys == nil || rows.Keys == nil || !slices.Equal(have.KeyColumns, rows.Columns) {
		have.KeyColumns, have.Keys = nil, nil // the whole table
		return to
	}
	known := make(map[string]bool, len(have.Keys))
	for _, k := range have.Keys {
		known[k.ID()] = true
	}
	for _, k := range rows.Keys {
		if id := keyset.Key(k).ID(); !known[id] {
			have.Keys, known[id] = append(have.Keys, k), true
		}
	}
	return to
}

// RowsOfTail returns the rows of a table that were changed in a range of WAL.
func RowsOfTail(table topology.TableName, t *evidence.TailTable) mark.Rows {
	rows := mark.Rows{Table: table}
	if !t.Unnamed {
		rows.Columns = t.KeyColumns
		for _, c := range t.Changes {
			rows.Keys = append(rows.Keys, c.Key)
		}
	}
	return rows
}

// Differing names the tables whose rows could not be made equal, and says whether another attempt
// may succeed.
func Differing(report rowsync.Report) (string, topology.Class) {
	var bad []string
	for _, t := range report.Tables {
		if left := t.Differing - t.Repaired; left > 0 || t.Unsettled > 0 || t.Problem != "" {
			said := fmt.Sprintf("%s: %d rows differ", t.Table, left)
			if t.Unsettled > 0 {
				said += fmt.Sprintf(", and %d could not be compared because they kept changing", t.Unsettled)
			}
			if t.Problem != "" {
				said += ", " + t.Problem
			}
			bad = append(bad, said)
		}
	}
	class := topology.Permanent
	lasting := func(t rowsync.Table) bool { return t.Problem != "" && !t.Migrated }
	if report.Result == rowsync.Incomplete && !slices.ContainsFunc(report.Tables, lasting) {
		class = topology.Transient // rows were being written, or a migration has run; the next attempt may succeed
	}
	return strings.Join(bad, "; "), class
}

// Comparable returns the group of these nodes. It fails while a link may be unknown, because a table might then be compared
// without one of its nodes.
func (r *Nodes) Comparable(nodes []string) (*mesh.Group, error) {
	g := r.Group(nodes...)
	return g, cmp.Or(g.Unreachable(), g.UnknownProvider())
}

// StillCopying returns a transient fault for the first table that a comparison skipped because its initial copy
// is not finished.
func StillCopying(res rowsync.Outcome) error {
	for _, s := range res.Skipped {
		if s.Kind == rowsync.SkippedCopying {
			return rowsync.Copying(s.Table, s.Why)
		}
	}
	return nil
}

// CompleteTables lists the tables of a group, for work that needs all of them. It fails while any table is in its initial copy.
func CompleteTables(ctx context.Context, g *mesh.Group) ([]rowsync.Spec, error) {
	tables, err := g.Tables(ctx)
	for _, t := range tables {
		if t.Copying != "" {
			return nil, rowsync.Copying(t.Name, t.Copying)
		}
	}
	return rowsync.Specs(tables), err
}
