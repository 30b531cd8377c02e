package verify

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync"
	"healer/internal/subtables"
	"healer/internal/workflow/step"
	"healer/topology"
)

// repairAll is compare for a repair. If that is of all nodes, it also ends the report of the transactions that Spock had
// discarded before, provided that their rows are equal afterwards.
func (m *comparison) repairAll(ctx context.Context, tables []rowsync.Spec, o rowsync.Options) (rowsync.Report, error) {
	if len(m.group.Nodes) < len(m.group.Seen.Nodes) {
		return m.compare(ctx, tables, o)
	}
	found, err := subtables.ReadDiscarded(ctx, m.Engine, m.group.Nodes, subtables.Since{})
	if err != nil {
		return rowsync.Report{}, err
	}
	report, err := m.compare(ctx, tables, o)
	if err != nil || len(found) == 0 || report.Result != rowsync.Equal {
		return report, err
	}
	_, err = step.Discards{
		Group: m.group, Repair: m.repair, Options: rowsync.Options{Cluster: o.Cluster, Barrier: o.Barrier},
		Equal: func(name topology.TableName) bool { // no rows are counted of a table that was left alone
			return slices.ContainsFunc(report.Tables, func(t rowsync.Table) bool { return t.Table == name.String() && len(t.Rows) > 0 })
		},
	}.CompareAll(ctx, found)
	if err == nil {
		err = subtables.Resolve(ctx, m.Engine, found)
	}
	if err != nil {
		report.Notes = append(report.Notes, "the transactions that Spock discarded could not be marked as resolved, so they are still reported: "+err.Error())
	}
	return report, nil
}
