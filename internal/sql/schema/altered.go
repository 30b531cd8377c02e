package schema

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// AlteredAt is an expression for when a row of the catalogs was written, in microseconds since 2000; 0 if
// that is not known.
func AlteredAt(row string) string {
	return ifStamped("(extract(epoch FROM pg_catalog.pg_xact_commit_timestamp(" + row + ".xmin)) * 1000000 - 946684800000000)")
}

// AlteredUnder is the same for the id of the replication origin under which it was written.
func AlteredUnder(row string) string {
	return ifStamped("(pg_catalog.pg_xact_commit_timestamp_origin(" + row + ".xmin)).roident")
}

func ifStamped(number string) string {
	return "coalesce(CASE WHEN pg_catalog.current_setting('track_commit_timestamp')::boolean THEN " + number + "::bigint END, 0)"
}

// Renamed lists, in the order of their creation, the tables that got their name or owner later than a time
// and later than they were created.
func Renamed(ctx context.Context, conn *pgconn.PgConn, since int64) ([]topology.TableName, error) {
	return tablesWhere(ctx, conn, `EXISTS (SELECT FROM pg_type y JOIN pg_attribute s ON s.attrelid = y.typrelid AND s.attnum = -1
WHERE y.oid = c.reltype AND y.xmin <> s.xmin AND pg_xact_commit_timestamp(y.xmin) > $1::timestamptz)`, []byte(db.Timestamp(since)))
}

// createdAt is a condition: table c was created at one of the commit timestamps $1.
const createdAt = `EXISTS (SELECT FROM pg_attribute s WHERE s.attrelid = c.oid AND s.attnum = -1
AND pg_xact_commit_timestamp(s.xmin) = ANY ($1::timestamptz[]))`

// rewrittenAt is a condition: table c has been rewritten, and had a column altered at one of the commit timestamps $1.
const rewrittenAt = `c.relfilenode NOT IN (0, c.oid) AND EXISTS (SELECT FROM pg_attribute s WHERE s.attrelid = c.oid
AND pg_xact_commit_timestamp(s.xmin) = ANY ($1::timestamptz[]))`

// FilledAt lists the tables that transactions with the given commit timestamps have created, or may have rewritten.
func FilledAt(ctx context.Context, conn *pgconn.PgConn, times []string) ([]topology.TableName, error) {
	return tablesWhere(ctx, conn, "("+createdAt+" OR "+rewrittenAt+")", db.TextArray(times))
}

// ByCreation lists all tables in the order of their creation.
func ByCreation(ctx context.Context, conn *pgconn.PgConn) ([]topology.TableName, error) {
	return tablesWhere(ctx, conn, "true")
}

func tablesWhere(ctx context.Context, conn *pgconn.PgConn, condition string, params ...[]byte) ([]topology.TableName, error) {
	got, err := db.Query(ctx, conn, `SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND `+condition+` ORDER BY c.oid`, params...)
	names := make([]topology.TableName, len(got))
	for i, r := range got {
		names[i] = topology.TableName{Schema: string(r[0]), Name: string(r[1])}
	}
	return names, err
}
