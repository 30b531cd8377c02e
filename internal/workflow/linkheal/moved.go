package linkheal

import (
	"context"

	"healer/internal/data/keyset"
	"healer/internal/data/unique/duplicate"
	"healer/topology"
)

// movedKey is one that a child has lost or got by a merge.
type movedKey struct {
	table   topology.TableName
	columns []string
	key     keyset.Key
	// deleted is nil unless a client has deleted the child under its former key.
	deleted *keyset.Stamp
}

// contestMoved has the keys of children compared, in the tables that are replicated.
func (m *marked) contestMoved(ctx context.Context) error {
	if len(m.moved) == 0 {
		return nil
	}
	tables, err := m.Group(m.nodes...).Tables(ctx)
	replicated := map[topology.TableName]bool{}
	for _, t := range tables {
		replicated[t.Name] = true
	}
	for _, k := range m.moved {
		if replicated[k.table] {
			duplicate.Contest(m.settlement, k.table, k.columns, k.key, k.deleted)
		}
	}
	m.moved = nil
	return err
}

// contestLacking has the children compared that a node lacks after the merges, and names those that clients have deleted.
func (m *marked) contestLacking(ctx context.Context, verdicts []duplicate.Verdict) error {
	var merged []topology.Duplicate
	for _, v := range independent(verdicts) {
		if v.Outcome == duplicate.Merge {
			merged = append(merged, v.Duplicate)
		}
	}
	if len(merged) == 0 {
		return nil
	}
	lacking, err := m.writer.Lacking(ctx, merged)
	if err != nil {
		return err
	}
	for _, d := range lacking {
		m.moved = append(m.moved, movedKey{table: d.Table, columns: d.Columns, key: d.Key, deleted: d.Deleted})
	}
	return m.contestMoved(ctx)
}
