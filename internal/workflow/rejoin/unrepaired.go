package rejoin

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/planner"
	"healer/postgres/mark"
)

// maxUnrepairedMarks is how many marks may list the unrepaired rows of a table. Beyond that, one names the table.
const maxUnrepairedMarks = 16

// unrepaired returns the rows that have to be compared again, or their tables if the report does not list them all.
func unrepaired(report rowsync.Report, c comparison) (left []mark.Rows) {
	for _, t := range report.Tables {
		if tableDone(t, c.named) {
			continue
		}
		at := slices.IndexFunc(c.specs, func(s rowsync.Spec) bool { return s.Name.String() == t.Table })
		rows := mark.Rows{Table: c.specs[at].Name}
		if t.Problem == "" && t.Method != rowsync.Multiset && !t.Partial() {
			rows.Columns, rows.Keys = t.Key, unrepairedKeys(report, t.Table)
		}
		left = append(left, rows)
	}
	return left
}

// unrepairedKeys sorts the keys, so that the same rows get the same marks.
func unrepairedKeys(report rowsync.Report, table string) (keys [][]string) {
	for _, d := range report.Differences {
		if d.Table == table && bykey.RowState(d.State) != bykey.RowRepaired {
			keys = append(keys, d.Key)
		}
	}
	slices.SortFunc(keys, slices.Compare)
	return keys
}

// replaceMarks removes the marks that a comparison has covered, after marking the rows that it has left different.
// So those stay in the status, but keep no node from serving, and no other row is compared again for their sake.
func (r *Run) replaceMarks(ctx context.Context, p planner.Plan, c comparison, left []mark.Rows) error {
	kept := map[string][]string{}
	for _, on := range p.Survivors {
		server := r.Servers[on]
		kept[on] = marksFor(server.Database(), p.Node, left)
		for _, name := range kept[on] {
			if _, err := server.MarkFirst(ctx, name, name); err != nil {
				return err
			}
		}
	}
	nodes := c.group.Names()
	for _, n := range c.group.Seen.Nodes {
		for _, o := range n.Owed {
			if !slices.Contains(nodes, o.Node) || !n.Reachable || slices.Contains(kept[n.Name], o.Mark) {
				continue
			}
			if err := r.engine.ForgetMark(ctx, n.Name, o.Node, o.Mark); err != nil {
				return err
			}
		}
	}
	return nil
}

func marksFor(database, node string, left []mark.Rows) (all []string) {
	for _, rows := range left {
		names := mark.OwedRows(database, node, node, rows)
		if len(names) > maxUnrepairedMarks {
			names = mark.OwedRows(database, node, node, mark.Rows{Table: rows.Table})
		}
		all = append(all, names...)
	}
	return all
}
