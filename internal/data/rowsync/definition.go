package rowsync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/topology"
)

// definition is a table according to one node's catalog.
type definition struct {
	Partitioned bool     `json:"partitioned"`
	Columns     []column `json:"columns"`
	// Keys has the columns of each index that identifies rows, the primary key first.
	Keys [][]string `json:"keys"`
	// Rows is PostgreSQL's estimate; Pages is the size of the largest partition, Bytes that of all
	// with TOAST.
	Rows  float64 `json:"rows"`
	Pages int64   `json:"pages"`
	Bytes int64   `json:"bytes"`
	// Version is the server's.
	Version int `json:"version"`
	// Hashes differs between servers with other hash functions or another encoding.
	Hashes string `json:"hashes"`
}

type column struct {
	Name string `json:"name"`
	// Generated columns are computed from the others, and not replicated.
	Generated bool `json:"generated"`
	// Type is a built-in type, for a domain its base type; else it is empty.
	Type string `json:"type"`
	// NotNull columns have no NULL, not even in rows older than the constraint.
	NotNull bool `json:"not_null"`
}

// hashesSQL hashes a value of each type in hashable.
const hashesSQL = `getdatabaseencoding() || ' ' || hash_record_extended(ROW(true, 1::int2, -2::int4, 3::int8, 4::oid,
	'a'::text COLLATE "C", 'b '::bpchar COLLATE "C", 'c'::name COLLATE "C", 'd'::"char", 'e'::bytea, 'f0000000-0000-0000-0000-000000000000'::uuid,
	'2001-02-03'::date, '04:05:06.789'::time, '2001-02-03 04:05:06.789'::timestamp, '2001-02-03 04:05:06.789+01'::timestamptz,
	'01:02:03:04:05:06'::macaddr, '10.0.0.1/8'::inet, '-1234567.890'::numeric, 1.5::float4, -2.5::float8), 1)`

// notNull is the condition for column a: a constraint that is NOT VALID does not count.
const notNull = `(a.attnotnull AND NOT EXISTS (SELECT FROM pg_constraint nn
	WHERE nn.conrelid = a.attrelid AND nn.contype = 'n' AND NOT nn.convalidated AND a.attnum = ANY (nn.conkey)))`

// definitionsSQL returns schema, name and definition of those of the tables $1 that exist.
const definitionsSQL = `SELECT n.nspname, c.relname, jsonb_build_object(
	'partitioned', c.relkind = 'p',
	'version', current_setting('server_version_num')::int,
	'hashes', ` + hashesSQL + `,
	'columns', (SELECT jsonb_agg(jsonb_build_object('name', a.attname, 'generated', a.attgenerated <> '',
			'not_null', ` + notNull + `,
			'type', CASE WHEN ty.typnamespace = 'pg_catalog'::regnamespace AND ty.typtype = 'b' THEN ty.typname END) ORDER BY a.attnum)
		FROM pg_attribute a JOIN pg_type own ON own.oid = a.atttypid JOIN pg_type ty ON ty.oid = coalesce(nullif(own.typbasetype, 0), own.oid) WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped),
	'rows', size.rows, 'bytes', size.bytes, 'pages', size.pages,
	'keys', (SELECT coalesce(jsonb_agg(x.key ORDER BY x.indisprimary DESC, x.indexrelid), '[]') FROM (
		SELECT i.indexrelid, i.indisprimary, jsonb_agg(a.attname ORDER BY k.pos) AS key
		FROM pg_index i
		CROSS JOIN LATERAL generate_series(0, i.indnkeyatts - 1) AS k(pos)
		JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[k.pos]
		WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indimmediate AND i.indpred IS NULL AND i.indexprs IS NULL
		AND (i.indisprimary OR i.indisreplident)
		GROUP BY i.indexrelid, i.indisprimary
		HAVING bool_and(` + notNull + `)
	) x))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
CROSS JOIN LATERAL (SELECT coalesce(sum(greatest((SELECT l.reltuples FROM pg_class l WHERE l.oid = part.oid), 0)), 0) AS rows,
		coalesce(sum(pg_table_size(part.oid)), 0) AS bytes, coalesce(max(pg_relation_size(part.oid)), 0) / current_setting('block_size')::int AS pages
	FROM (SELECT c.oid WHERE c.relkind = 'r' UNION ALL
		SELECT p.relid FROM pg_partition_tree(c.oid) p WHERE p.isleaf AND c.relkind = 'p') AS part) AS size
WHERE c.relkind IN ('r', 'p')
	AND (n.nspname, c.relname) IN (SELECT w.schema, w.name FROM jsonb_to_recordset($1::jsonb) AS w(schema name, name name))`

// errNoTable says that a node has no such table.
var errNoTable = errors.New("there is no such table")

func define(ctx context.Context, conn *pgconn.PgConn, name topology.TableName) (*definition, error) {
	s := defining([]topology.TableName{name}, "")[0]
	rows, err := query(ctx, conn, s.sql, s.params...)
	if err != nil {
		return nil, fmt.Errorf("definition of table %s: %w", name, err)
	}
	all, err := definitions(rows)
	if err != nil {
		return nil, fmt.Errorf("definition of table %s: %w", name, err)
	}
	d, ok := all[name]
	if !ok {
		return nil, errNoTable
	}
	return d, nil
}

// definedTables is of how many tables a statement reads the definitions.
const definedTables = 1000

// defining returns the statements that read the definitions of tables.
func defining(names []topology.TableName, local string) (out []statement) {
	for some := range slices.Chunk(names, definedTables) {
		list, _ := json.Marshal(some) //nolint:errchkjson // they are only strings
		out = append(out, statement{sql: definitionsSQL, params: [][]byte{list}, local: local})
	}
	return out
}

// definitions parses the rows of these statements: those of the tables that exist.
func definitions(rows [][][]byte) (map[topology.TableName]*definition, error) {
	all := make(map[topology.TableName]*definition, len(rows))
	for _, row := range rows {
		d := &definition{}
		if err := json.Unmarshal(row[2], d); err != nil {
			return nil, err
		}
		all[topology.TableName{Schema: string(row[0]), Name: string(row[1])}] = d
	}
	return all, nil
}

// has reports whether the table has an index over just these columns.
func (d *definition) has(key []string) bool {
	return slices.ContainsFunc(d.Keys, func(k []string) bool {
		return len(k) == len(key) && !slices.ContainsFunc(key, func(name string) bool { return !slices.Contains(k, name) })
	})
}
