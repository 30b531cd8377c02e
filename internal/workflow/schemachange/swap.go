package schemachange

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/postgres"
	"healer/topology"
)

// hadRowsSQL reports whether a table had rows when it took the name of table $1. Only a rename and the like alter a table's row type.
const hadRowsSQL = `SELECT EXISTS (SELECT FROM %s t
	WHERE age(t.xmin) >= (SELECT age(xmin) FROM pg_type WHERE typrelid = $1::regclass))`

// refuseSwaps fails if a new table has taken the place of another with rows already in it. A follower gets a new table's rows only
// after its name, so clients there would find the table empty, and write what follows from that.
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
			return &topology.Fault{
				Code: CodeManual, Node: node,
				Err: fmt.Errorf("%s has put a new table with rows in the place of %s, and clients of %s would find it empty until these are copied", r.Work.Author, name, node),
				Hint: "keep clients that use the table away from the nodes that lack it, then: healer schema sync --dry-run; " +
					"next time fill the new table in one deployment, and swap the names in another",
			}
		}
	}
	return nil
}

func (r *Run) hadRows(ctx context.Context, table, retired topology.TableName) (bool, error) {
	conn, err := r.reader(ctx, r.Work.Author)
	if err != nil {
		return false, err
	}
	defer postgres.Hangup(conn)
	got, err := db.Query(ctx, conn, fmt.Sprintf(hadRowsSQL, schema.QuoteTable(table)), []byte(schema.QuoteTable(retired)))
	return err == nil && db.IsTrue(got[0][0]), postgres.Wrap(r.Work.Author, err)
}
