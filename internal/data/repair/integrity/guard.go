package integrity

import (
	"bytes"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/keyset"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// Guard checks writes to one table of one server against its foreign keys.
type Guard struct {
	schema.ForeignKeys
	node  string
	table *schema.Table
	// key has all columns if the table is keyless.
	key     []schema.KeyColumn
	keyless bool
	// numbered is nil until Numbered has read it.
	numbered *bool
}

// Open reads the foreign keys of a table on a node, in a session with db.TextSettings. Rows are named by key.
func Open(ctx context.Context, conn *pgconn.PgConn, node string, table *schema.Table, key []schema.KeyColumn, keyless bool) (*Guard, error) {
	keys, err := schema.ReadForeignKeys(ctx, conn, []topology.TableName{table.Name})
	if err != nil {
		return nil, err
	}
	return &Guard{ForeignKeys: keys[0], node: node, table: table, key: key, keyless: keyless}, nil
}

// Columns returns the columns of the table that are part of a foreign key, on either side.
func (g *Guard) Columns() (out []string) {
	for _, f := range g.Outgoing {
		out = append(out, f.ChildColumns...)
	}
	for _, f := range g.Incoming {
		out = append(out, f.ParentColumns...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Row has texts by column; a nil text is NULL. A row that does not exist is nil.
type Row map[string][]byte

// RowOf pairs columns with their values.
func RowOf(columns []string, values [][]byte) Row {
	row := make(Row, len(columns))
	for i, name := range columns {
		row[name] = values[i]
	}
	return row
}

// Write is an INSERT, UPDATE or DELETE of one row.
type Write struct {
	Key keyset.Key
	// Old has the Guard's Columns before the write, New the columns that are written. For a DELETE that is only
	// looked at with Children, Key is enough.
	Old, New Row
	// Orphan names the foreign keys that the row is allowed to violate.
	Orphan []string
}

// changes reports whether an UPDATE may change one of the columns.
func (g *Guard) changes(w Write, columns []string) bool {
	return slices.ContainsFunc(columns, func(name string) bool {
		now, written := w.New[name]
		if !written {
			c, _ := g.table.Column(name)
			return c.Generated
		}
		return (now == nil) != (w.Old[name] == nil) || !bytes.Equal(now, w.Old[name])
	})
}

// needsParent reports whether a write makes its row reference something by an outgoing key.
func (g *Guard) needsParent(f schema.ForeignKey, w Write) bool {
	return w.New != nil && (w.Old == nil || g.changes(w, f.ChildColumns)) && !slices.Contains(w.Orphan, f.Name)
}

// takesParent reports whether a write takes away what an incoming key references.
func (g *Guard) takesParent(f schema.ForeignKey, w Write) bool {
	return w.New == nil || w.Old != nil && g.changes(w, f.ParentColumns)
}
