package apply

import (
	"maps"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
)

// netRows holds the net effect of a whole transaction on each of its rows.
type netRows struct {
	tables []*Table
	of     map[*Table][]*netRow
	byKey  map[netKey]*netRow
}

type netKey struct {
	table *Table
	id    string
}

// netRow is a row before and after a transaction.
type netRow struct {
	conflict.TailRow
	integrity.Write
}

func rowsOf(changes []Change) *netRows {
	rows := &netRows{of: map[*Table][]*netRow{}, byKey: map[netKey]*netRow{}}
	for i := range changes {
		rows.follow(&changes[i])
	}
	return rows
}

// follow adds a change. A row whose key changes counts as deleted and inserted.
func (n *netRows) follow(c *Change) {
	if c.Table.Whole {
		n.add(c.Table, &netRow{Write: integrity.Write{Old: c.Table.sent(c.Old), New: c.Table.sent(c.After())}})
		return
	}
	row := n.find(c.Table, c.Key(), c.Kind != wal.MsgInsert)
	after := c.Table.sent(c.New)
	if row.New != nil && after != nil { // keep the unchanged TOAST values from earlier changes
		maps.Copy(row.New, after)
		after = row.New
	}
	if c.Moved {
		to, _ := c.MovedTo()
		row.New, row = nil, n.find(c.Table, to, false)
	}
	row.New = after
}

// find returns the row with a key, and adds it if this is its first change.
func (n *netRows) find(t *Table, key keyset.Key, existed bool) *netRow {
	id := netKey{t, key.ID()}
	if n.byKey[id] == nil {
		n.byKey[id] = &netRow{conflict.TailRow{Existed: existed}, integrity.Write{Key: key}}
		n.add(t, n.byKey[id])
	}
	return n.byKey[id]
}

func (n *netRows) add(t *Table, row *netRow) {
	if n.of[t] == nil {
		n.tables = append(n.tables, t)
	}
	n.of[t] = append(n.of[t], row)
}

// sent returns the values in a row of the stream by column name, without unchanged TOAST values; nil if there is no row.
func (b *Table) sent(row wal.Tuple) integrity.Row {
	if row == nil {
		return nil
	}
	out := integrity.Row{}
	for i, d := range row {
		if d.Kind != wal.DatumUnchanged {
			out[b.Columns[i].Name] = d.Value()
		}
	}
	return out
}
