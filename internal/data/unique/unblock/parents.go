package unblock

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Parents returns the rows that the rows of a set reference on one node. Each is in its own set, under the name of its
// partition. Rows of tables without a key are left out.
func Parents(ctx context.Context, conn *pgconn.PgConn, of bykey.RowSet) (out []bykey.RowSet, _ error) {
	if err := db.Configure(ctx, conn, db.TextSettings()); err != nil {
		return nil, err
	}
	child, err := schema.ReadTable(ctx, conn, of.Table)
	if err != nil || child == nil || child.KeyOn(of.KeyColumns) == nil {
		return nil, err
	}
	keys, err := schema.ReadForeignKeys(ctx, conn, []topology.TableName{of.Table})
	if err != nil {
		return nil, err
	}
	for _, f := range keys[0].Outgoing {
		some, err := parentsBy(ctx, conn, f, child, of)
		if err != nil {
			return nil, fmt.Errorf("cannot read the parent rows that rows of %s reference in %s: %w", of.Table, f.Parent.Name, err)
		}
		out = append(out, some...)
	}
	return out, nil
}

// parentsBy returns the rows that the rows of a set reference through the foreign key f; see Parents.
func parentsBy(ctx context.Context, conn *pgconn.PgConn, f schema.ForeignKey, child *schema.Table, of bykey.RowSet) (out []bykey.RowSet, _ error) {
	parent, err := schema.ReadTable(ctx, conn, f.Parent.Name)
	if err != nil || parent == nil || len(parent.Keys) == 0 {
		return nil, err
	}
	columns := schema.KeyNames(parent.Keys[0].Columns)
	sql := "SELECT n.nspname, c.relname"
	for _, name := range columns {
		sql += ", p." + schema.QuoteIdent(name)
	}
	got, err := db.Query(ctx, conn, sql+" FROM "+schema.JoinKeys(child, child.KeyOn(of.KeyColumns))+" JOIN "+parent.Only()+" AS p ON "+f.Match("p", "t")+
		" JOIN pg_catalog.pg_class c ON c.oid = p.tableoid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace", schema.KeyArrays(of.Keys)...)
	for _, row := range got {
		key := make(keyset.Key, len(columns))
		for i := range key {
			key[i] = string(row[i+2])
		}
		out = append(out, bykey.RowSet{Table: topology.TableName{Schema: string(row[0]), Name: string(row[1])}, KeyColumns: columns, Keys: []keyset.Key{key}})
	}
	return out, err
}
