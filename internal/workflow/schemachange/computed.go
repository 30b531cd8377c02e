package schemachange

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/postgres/mark"
	"healer/topology"
)

// computedColumn is a change after which a column's values may not be the author's.
type computedColumn struct {
	ddl.Change
	// helper is the schema with those of a new column, and key what identifies their rows. Both are empty if there is no key.
	helper string
	key    []schema.KeyColumn
	// backfill is set if the values are those of UPDATEs, which are on their way.
	backfill bool
	// meaning is set if rows of the old shape have other values under its name.
	meaning *meaning
	// using is set if it takes the place of the cast.
	using string
}

// filled reports whether it adds a column whose values the rows that are there have to get.
func (c *computedColumn) filled() bool { return c.Op == ddl.Create && c.FromAuthor || c.backfill }

// computed finds them. An author that has itself got a column from Healer has not rewritten the table, but has a mark.
func (r *Run) computed(ctx context.Context, node string, changes []ddl.Change) (out []*computedColumn, _ error) {
	author := r.Servers[r.Work.Author]
	marks, err := agreed.Marks(ctx, author)
	if err != nil {
		return nil, err
	}
	backfills, err := r.backfills(ctx, changes)
	if err != nil {
		return nil, err
	}
	meanings, err := r.meanings(ctx, node, changes)
	if err != nil {
		return nil, err
	}
	for i, c := range changes {
		c.FromAuthor = c.FromAuthor || addsColumn(c) && slices.ContainsFunc(marks, func(m mark.Schema) bool { return m.Table == c.To.ID.OID && m.Column == c.To.ID.Sub })
		if c.FromAuthor && c.Op == ddl.Create { // rows that are on their way to an empty table get its default
			sql := fmt.Sprintf("SELECT EXISTS (SELECT FROM %s WHERE num_nonnulls(%s) > 0) OR %t AND NOT EXISTS (SELECT FROM %[1]s)",
				schema.QuoteTable(c.To.Table()), schema.QuoteIdent(c.To.Name), c.Varies)
			if err := author.Slow(ctx, sql, nil, &c.FromAuthor); err != nil {
				return nil, err
			}
		}
		column := &computedColumn{Change: c, backfill: !c.FromAuthor && backfills[i], meaning: meanings[i]}
		if c.FromAuthor || c.Varies || column.backfill || column.meaning != nil {
			out = append(out, column)
		}
	}
	return out, nil
}

// addsColumn reports whether a change adds one that is NULL in the rows that are there.
func addsColumn(c ddl.Change) bool {
	return c.Op == ddl.Create && c.To.Kind == catalog.Column && c.Fill == ""
}

// expect returns the mark for a computed column, in the transaction that has made it; one without a Table if there is nothing to
// copy later.
func (r *Run) expect(ctx context.Context, conn *pgconn.PgConn, node string, c *computedColumn) (m mark.Schema, _ error) {
	tab, err := schema.ReadTable(ctx, conn, c.To.Table())
	if err != nil || tab == nil {
		return m, err
	}
	got, err := db.Query(ctx, conn, `SELECT attrelid, attnum, EXISTS (SELECT FROM `+tab.Only()+`) FROM pg_attribute WHERE attrelid = $1::regclass AND attname = $2`,
		[]byte(tab.SQL()), []byte(c.To.Name))
	if err != nil || len(got) == 0 {
		return m, err
	}
	column, _ := tab.Column(c.To.Name)
	sameKey := len(tab.Keys) > 0 && slices.EqualFunc(tab.Keys[0].Columns, c.key, func(a, b schema.KeyColumn) bool { return a.Name == b.Name })
	c.backfill = c.backfill && sameKey // else the UPDATEs have to do
	switch {
	case c.filled() && !sameKey && db.IsTrue(got[0][2]):
		return m, &topology.Fault{
			Code: CodeRefused, Node: node, Err: fmt.Errorf("%s: its values cannot be copied into a table without a key", c),
			Hint: "make the change on " + node + " by hand, and copy the rows from " + r.Work.Author + ": healer schema diff shows the statements",
		}
	case c.filled() && !sameKey, len(tab.Keys) == 0, c.Op == ddl.Alter && column.GeneratedAlways: // the last cannot have had a USING
		return m, nil
	}
	var table, number int64
	if err := db.Numbers(got[0][:2], &table, &number); err != nil {
		return m, err
	}
	m = mark.Schema{Table: uint32(table), Column: int16(number), Author: r.Work.Author} //nolint:gosec // an oid and an attnum
	if c.meaning != nil {
		m.Meaning = c.meaning.Meaning
	}
	if !c.filled() {
		return m, nil
	}
	return m, r.watch(ctx, conn, node, c, m)
}
