package schema

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// Filtered is a condition: a replication set of the extension, pglogical or spock, has a row filter or a column list
// for table c.
func Filtered(extension string) string {
	return `c.oid IN (SELECT set_reloid FROM ` + QuoteIdent(extension) + `.replication_set_table
	WHERE set_att_list IS NOT NULL OR set_row_filter IS NOT NULL)`
}

// Partial lists the tables that may differ between nodes by design: those that are Filtered, and those whose updates or
// deletes are not replicated, unless they were only just created, at one of the given commit timestamps.
func Partial(ctx context.Context, conn *pgconn.PgConn, extension string, times []string) ([]topology.TableName, error) {
	in := QuoteIdent(extension)
	return tablesWhere(ctx, conn, `(`+Filtered(extension)+` OR c.oid IN (
	SELECT set_reloid FROM `+in+`.replication_set_table JOIN `+in+`.replication_set USING (set_id)
	GROUP BY 1 HAVING NOT (bool_or(replicate_update) AND bool_or(replicate_delete))
) AND NOT `+createdAt+`)`, db.TextArray(times))
}
