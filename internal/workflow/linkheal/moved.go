package linkheal

import (
	"context"

	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// movedKey is a key that a child has lost or gained when its parent was combined.
type movedKey struct {
	table   topology.TableName
	columns []string
	key     keyset.Key
	// deleted is nil unless a client has deleted the child under its former key.
	deleted *keyset.Stamp
}

// contestMoved adds the moved keys in replicated tables to the rows that are compared afterwards.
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
			duplicate.Contest(m.duplicates, k.table, k.columns, k.key, k.deleted)
		}
	}
	m.moved = nil
	return err
}

// contestLacking adds the children that some node lacks after the combinations to the rows that are compared afterwards. It
// notes which of them clients have deleted.
func (m *marked) contestLacking(ctx context.Context, verdicts []duplicate.Verdict) error {
	var combined []topology.Duplicate
	for _, v := range independent(verdicts) {
		if v.Outcome == duplicate.Combine {
			combined = append(combined, v.Duplicate)
		}
	}
	if len(combined) == 0 {
		return nil
	}
	lacking, err := m.writer.Lacking(ctx, combined)
	if err != nil {
		return err
	}
	for _, d := range lacking {
		m.moved = append(m.moved, movedKey{table: d.Table, columns: d.Columns, key: d.Key, deleted: d.Deleted})
	}
	return m.contestMoved(ctx)
}
