package schemachange

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres/mark"
)

// computedColumn is a change after which a column's values on the target may differ from those on the origin.
type computedColumn struct {
	ddl.Change
	// helper is the schema that holds the staged values of a new column, and key has the columns that identify their rows. Both
	// are empty if the table has no key.
	helper string
	key    []schema.KeyColumn
	// backfill is set if the values come from UPDATEs that have yet to be replicated.
	backfill bool
	// meaning is set if rows written under the old table definition have values with a different meaning under this column's
	// name.
	meaning *meaning
	// using is the USING expression that replaces the cast; empty if the cast is kept.
	using string
}

// filled reports whether the change adds a column whose values must be copied into the existing rows.
func (c *computedColumn) filled() bool { return c.Op == ddl.Create && c.FromOrigin || c.backfill }

// computed finds the computed columns among the changes. If the origin itself got a column from Healer, it did not rewrite the
// table, so its mark (the record of the unfinished change on its server) is used as evidence instead.
func (r *Run) computed(ctx context.Context, node string, changes []ddl.Change) (out []*computedColumn, _ error) {
	origin := r.Servers[r.Work.Origin]
	marks, err := agreed.Marks(ctx, origin)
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
		c.FromOrigin = c.FromOrigin || addsColumn(c) && slices.ContainsFunc(marks, func(m mark.Schema) bool { return m.Table == c.To.ID.OID && m.Column == c.To.ID.Sub })
		if c.FromOrigin && c.Op == ddl.Create { // in an empty table, the rows still being replicated will get the default
			sql := fmt.Sprintf("SELECT EXISTS (SELECT FROM %s WHERE num_nonnulls(%s) > 0) OR %t AND NOT EXISTS (SELECT FROM %[1]s)",
				schema.QuoteTable(c.To.Table()), schema.QuoteIdent(c.To.Name), c.Varies)
			if err := origin.Slow(ctx, sql, nil, &c.FromOrigin); err != nil {
				return nil, err
			}
		}
		column := &computedColumn{Change: c, backfill: !c.FromOrigin && backfills[i], meaning: meanings[i]}
		if c.FromOrigin || c.Varies || column.backfill || column.meaning != nil {
			out = append(out, column)
		}
	}
	return out, nil
}

// addsColumn reports whether a change adds a column that is NULL in existing rows.
func addsColumn(c ddl.Change) bool {
	return c.Op == ddl.Create && c.To.Kind == catalog.Column && c.Fill == ""
}

// prepareMark returns the mark for a computed column, and adds the fill triggers if needed. It runs in the transaction that
// changed the column. The mark has no Table if there is nothing to copy later.
func (r *Run) prepareMark(ctx context.Context, conn *pgconn.PgConn, node string, c *computedColumn) (m mark.Schema, _ error) {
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
	c.backfill = c.backfill && sameKey // otherwise rely on the replicated UPDATEs
	switch {
	case c.filled() && !sameKey && db.IsTrue(got[0][2]):
		return m, codes.New("schema_refused").On(node).
			Remedyf("make the change on %s by hand, and copy the rows from %s: healer schema diff shows the statements",
				node, r.Work.Origin).
			Errorf("%s: cannot copy the column's values from %s, because the table has no primary or unique key by "+
				"which to match the rows of both nodes", c, r.Work.Origin)
	case c.filled() && !sameKey, len(tab.Keys) == 0, c.Op == ddl.Alter && column.GeneratedAlways: // a GENERATED ALWAYS column cannot have had a USING
		return m, nil
	}
	var table, number int64
	if err := db.Numbers(got[0][:2], &table, &number); err != nil {
		return m, err
	}
	m = mark.Schema{Table: uint32(table), Column: int16(number), Author: r.Work.Origin} //nolint:gosec // an oid and an attnum
	if c.meaning != nil {
		m.Meaning = c.meaning.Meaning
	}
	if !c.filled() {
		return m, nil
	}
	return m, r.addFillTriggers(ctx, conn, node, c, m)
}
