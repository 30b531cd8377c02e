package integrity

import (
	"bytes"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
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

// Open reads the foreign keys of a table on a node. The session must have db.TextSettings. key is the columns that identify a row.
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

// Row maps column names to values as text, with nil for NULL. A nil Row is a row that does not exist.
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
	// Old holds the values of Guard.Columns before the write, and New the values that are written. For a DELETE that is only
	// passed to Children, Key is enough.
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

// needsParent reports whether a write sets or changes the row's reference through the outgoing foreign key f.
func (g *Guard) needsParent(f schema.ForeignKey, w Write) bool {
	return w.New != nil && (w.Old == nil || g.changes(w, f.ChildColumns)) && !slices.Contains(w.Orphan, f.Name)
}

// takesParent reports whether a write deletes or changes the values that the incoming foreign key f references.
func (g *Guard) takesParent(f schema.ForeignKey, w Write) bool {
	return w.New == nil || w.Old != nil && g.changes(w, f.ParentColumns)
}
