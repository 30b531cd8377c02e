package schemachange

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// hadRowsSQL selects whether a table already had rows when it took over the name of table $1. The time of the rename is taken
// from the xmin of $1's row type, which little else updates.
const hadRowsSQL = `SELECT EXISTS (SELECT FROM %s t
	WHERE age(t.xmin) >= (SELECT age(xmin) FROM pg_type WHERE typrelid = $1::regclass))`

// refuseSwaps fails if a new table that already had rows has replaced another under its name. A target gets the new table first
// and its rows only later, so clients there would find it empty and could make wrong writes as a result.
func (r *Run) refuseSwaps(ctx context.Context, node string, changes []ddl.Change) error {
	for _, retired := range changes {
		if r.Work.Confirmed || retired.Op != ddl.Rename || retired.From.Kind != catalog.Table {
			continue
		}
		name := retired.From.Table()
		if !slices.ContainsFunc(changes, func(c ddl.Change) bool {
			return c.Op == ddl.Create && c.To.Kind == catalog.Table && c.To.Table() == name
		}) {
			continue
		}
		switch filled, err := r.hadRows(ctx, name, retired.To.Table()); {
		case err != nil:
			return err
		case filled:
			return codes.New(CodeManual).On(node).
				Remedy("keep clients of this table away from the nodes that do not have the new table, then make the "+
					"swap with healer schema sync; next time, "+
					"fill the new table in one deployment and swap the names in another").
				Errorf("%s has replaced table %s with a new table that already has rows; Healer does not make the "+
					"same swap on %s automatically, because clients would see it empty until its rows are copied",
					r.Work.Origin, name, node)
		}
	}
	return nil
}

func (r *Run) hadRows(ctx context.Context, table, retired topology.TableName) (bool, error) {
	conn, err := r.reader(ctx, r.Work.Origin)
	if err != nil {
		return false, err
	}
	defer postgres.Hangup(conn)
	got, err := db.Query(ctx, conn, fmt.Sprintf(hadRowsSQL, schema.QuoteTable(table)), []byte(schema.QuoteTable(retired)))
	return err == nil && db.IsTrue(got[0][0]), postgres.Wrap(r.Work.Origin, err)
}
