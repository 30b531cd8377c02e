package schema

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// ForTables runs a query once for each of the tables, which it finds as w.schema and w.name. Its own parameters
// begin with $3.
func ForTables(query string, names []topology.TableName, params ...[]byte) db.Statement {
	schemas, tables := make([]string, len(names)), make([]string, len(names))
	for i, t := range names {
		schemas[i], tables[i] = t.Schema, t.Name
	}
	// With OFFSET the query is planned as for one table, whatever their number.
	return db.Statement{
		SQL: "SELECT w.i, q.* FROM unnest($1::text[]::name[], $2::text[]::name[]) WITH ORDINALITY AS w(schema, name, i), LATERAL (" +
			query + " OFFSET 0) AS q",
		Params: append([][]byte{db.TextArray(schemas), db.TextArray(tables)}, params...),
	}
}

// AskTables runs statements that ForTables has made for these names, and returns their rows by statement and table.
func AskTables(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName, statements ...db.Statement) ([][]db.Rows, error) {
	got, err := db.AskAll(ctx, conn, statements...)
	if err != nil {
		return nil, err
	}
	out := make([][]db.Rows, len(got))
	for s, rows := range got {
		out[s], err = byTable(rows, len(names))
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

func byTable(rows db.Rows, tables int) ([]db.Rows, error) {
	out := make([]db.Rows, tables)
	for _, r := range rows {
		i, err := strconv.Atoi(string(r[0]))
		if err != nil {
			return nil, err
		}
		out[i-1] = append(out[i-1], r[1:])
	}
	return out, nil
}
