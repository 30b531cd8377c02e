package schema

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// Listed is a table that a list in the configuration file names, or a partition of one.
type Listed struct {
	// As is the table that the list names, and Name the table described here: the same one, or a partition of it.
	As, Name topology.TableName
	OID      uint32
	// Full is set if the table and all its partitions have REPLICA IDENTITY FULL. ALTER TABLE does not pass that on.
	Full bool
	// OwnFull is set if the table itself has, HasKey if it has a primary key that is not deferrable.
	OwnFull, HasKey bool
	// Unsent is set if a publication may leave out columns: by a column list or, from PostgreSQL 18 on, because they are
	// generated. With REPLICA IDENTITY FULL, the server then refuses every UPDATE and DELETE.
	Unsent bool
}

// listedSQL takes the table that is spelled as in the list, and otherwise the one that SQL would mean by that name.
const listedSQL = `SELECT l.i, c.oid, n.nspname, c.relname, c.relreplident = 'f',
	NOT EXISTS (SELECT FROM pg_catalog.pg_partition_tree(c.oid) p JOIN pg_catalog.pg_class leaf ON leaf.oid = p.relid
		WHERE p.isleaf AND leaf.relreplident <> 'f'),
	EXISTS (SELECT FROM pg_catalog.pg_index x WHERE x.indrelid = c.oid AND x.indisprimary AND x.indimmediate),
	EXISTS (SELECT FROM pg_catalog.pg_publication_rel r WHERE r.prrelid IN (c.oid, named.oid) AND r.prattrs IS NOT NULL)
		OR pg_catalog.current_setting('server_version_num')::int >= 180000
			AND EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated <> '' AND NOT a.attisdropped)
FROM ROWS FROM (pg_catalog.unnest($1::name[]), pg_catalog.unnest($2::name[])) WITH ORDINALITY l(schema, name, i),
	LATERAL (SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relname = ANY (ARRAY[l.name, pg_catalog.lower(l.name)::name]) AND n.nspname IN (l.schema, pg_catalog.lower(l.schema)::name)
			AND c.relkind IN ('r', 'p')
		ORDER BY n.nspname = l.schema DESC, c.relname = l.name DESC LIMIT 1) named,
	LATERAL (SELECT named.oid UNION SELECT relid::oid FROM pg_catalog.pg_partition_tree(named.oid)) t(oid)
	JOIN pg_catalog.pg_class c ON c.oid = t.oid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
ORDER BY l.i, c.oid <> named.oid, n.nspname, c.relname`

// ReadListed returns the tables of a list that the server has, each followed by its partitions. It does not ask the
// server about an empty list.
func ReadListed(ctx context.Context, conn *pgconn.PgConn, list []topology.TableName) ([]Listed, error) {
	if len(list) == 0 {
		return nil, nil
	}
	schemas, names := make([]string, len(list)), make([]string, len(list))
	for i, t := range list {
		schemas[i], names[i] = t.Schema, t.Name
	}
	got, err := db.Query(ctx, conn, listedSQL, db.TextArray(schemas), db.TextArray(names))
	if err != nil {
		return nil, fmt.Errorf("cannot check whether the tables that the configuration file names exist: %w", err)
	}
	out := make([]Listed, len(got))
	for i, r := range got {
		var entry, oid int64
		if err := db.Numbers(r, &entry, &oid); err != nil {
			return nil, err
		}
		out[i] = Listed{
			As: list[entry-1], Name: topology.TableName{Schema: string(r[2]), Name: string(r[3])}, OID: uint32(oid), //nolint:gosec // an oid
			Full: db.IsTrue(r[4]) && db.IsTrue(r[5]), OwnFull: db.IsTrue(r[4]), HasKey: db.IsTrue(r[6]), Unsent: db.IsTrue(r[7]),
		}
	}
	return out, nil
}
