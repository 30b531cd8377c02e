package schema

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// Part is a part of a table's definition that takes a statement of its own. The columns are always read.
type Part int

// Each part sets the field of Table with its name. WithSize and WithUniques wait for a table that is locked exclusively.
const (
	withColumns Part = iota
	WithKeys
	WithUniques
	WithSequences
	WithBulk
	WithSize
)

func (p Part) query() string {
	return [...]string{
		withColumns: columnsQuery(), WithKeys: keysQuery, WithUniques: uniquesQuery,
		WithSequences: sequencesQuery, WithBulk: bulkQuery, WithSize: sizeQuery,
	}[p]
}

func (p Part) parse(t *Table, rows db.Rows) error {
	switch p {
	case withColumns:
		return t.parseColumns(rows)
	case WithKeys:
		t.Keys = parseIndexes(rows)
	case WithUniques:
		t.Uniques = parseIndexes(rows)
	case WithSequences:
		for _, r := range rows {
			t.Sequences = append(t.Sequences, string(r[0]))
		}
	case WithBulk:
		for _, r := range rows {
			t.Bulk = Bulk{Possible: db.IsTrue(r[0]), AnyOrder: db.IsTrue(r[1]), Copy: db.IsTrue(r[2])}
		}
	case WithSize:
		if len(rows) > 0 {
			return db.Numbers(rows[0], &t.Size.Rows, &t.Size.Pages, &t.Size.Bytes)
		}
	}
	return nil
}

// tablesPerStatement limits how many locks a statement takes, and how many tables are unknown if it fails.
const tablesPerStatement = 1000

// Request reads definitions in a round trip that has other statements too.
type Request struct {
	names []topology.TableName
	parts []Part
}

// NewRequest asks for the columns and these parts of the tables.
func NewRequest(names []topology.TableName, parts ...Part) Request {
	return Request{names: names, parts: append([]Part{withColumns}, parts...)}
}

// Statements returns the catalog queries that read the requested parts of the tables' definitions.
func (r Request) Statements() (out []db.Statement) {
	for some := range slices.Chunk(r.names, tablesPerStatement) {
		for _, p := range r.parts {
			out = append(out, ForTables(p.query(), some))
		}
	}
	return out
}

// Tables takes the answers to the statements, and returns a definition for each name: nil if there is no such table.
// With an error, it is also nil for the tables of which a part is unknown.
func (r Request) Tables(answers []db.Answer) (out []*Table, first error) {
	for some := range slices.Chunk(r.names, tablesPerStatement) {
		tables, err := r.parse(some, answers[:len(r.parts)])
		if err != nil {
			tables, first = make([]*Table, len(some)), cmp.Or(first, fmt.Errorf("cannot read the definition of %s: %w", some[0], err))
		}
		out, answers = append(out, tables...), answers[len(r.parts):]
	}
	return out, first
}

func (r Request) parse(names []topology.TableName, answers []db.Answer) ([]*Table, error) {
	out := make([]*Table, len(names))
	for at, p := range r.parts {
		if answers[at].Err != nil {
			return nil, answers[at].Err
		}
		rows, err := byTable(answers[at].Rows, len(names))
		for i := 0; err == nil && i < len(names); i++ {
			if p == withColumns && len(rows[i]) > 0 {
				out[i] = &Table{Name: names[i]}
			}
			if out[i] != nil {
				err = p.parse(out[i], rows[i])
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Read reads the columns and these parts of the tables in one round trip; see Request.Tables.
func Read(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName, parts ...Part) ([]*Table, error) {
	r := NewRequest(names, parts...)
	return r.Tables(db.Ask(ctx, conn, r.Statements()...))
}

// ReadTables reads all that a writer of the tables needs.
func ReadTables(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName) ([]*Table, error) {
	r := forWriters(names)
	return r.Tables(db.Ask(ctx, conn, r.Statements()...))
}

// ReadTablesOften is ReadTables for a session that may do so time after time.
func ReadTablesOften(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName) ([]*Table, error) {
	r := forWriters(names)
	return r.Tables(db.AskPrepared(ctx, conn, r.Statements()...))
}

func forWriters(names []topology.TableName) Request {
	return NewRequest(names, WithKeys, WithSequences, WithBulk)
}

// ReadTable is ReadTables for one table; nil when there is no such table.
func ReadTable(ctx context.Context, conn *pgconn.PgConn, name topology.TableName) (*Table, error) {
	all, err := ReadTables(ctx, conn, []topology.TableName{name})
	return all[0], err
}

// ReadUniques reads the unique indexes of a table that are on columns and have all rows. Left out are deferrable ones,
// which cannot arbitrate ON CONFLICT and do not stop an apply worker.
func ReadUniques(ctx context.Context, conn *pgconn.PgConn, name topology.TableName) ([]UniqueIndex, error) {
	names := []topology.TableName{name}
	got, err := AskTables(ctx, conn, names, ForTables(plainQuery, names))
	if err != nil {
		return nil, fmt.Errorf("cannot read the keys of %s: %w", name, err)
	}
	return parseIndexes(got[0][0]), nil
}

// bulkQuery selects the fields of Bulk. The triggers and indexes of a table's partitions count as its own; their
// rules and policies do not apply to rows that are routed to them. pg_partition_tree would lock every partition.
const bulkQuery = `
SELECT NOT tree.triggers
 AND NOT EXISTS (SELECT FROM pg_catalog.pg_rewrite r
  WHERE r.ev_class = c.oid AND r.ev_enabled IN ('A', 'R') OFFSET 0)
 AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a
  JOIN pg_catalog.pg_cast k ON k.casttarget = a.atttypid
  WHERE a.attrelid = c.oid AND k.castsource = 'pg_catalog.text'::pg_catalog.regtype
   AND k.castmethod = 'f' AND k.oid >= 16384 OFFSET 0),
 tree.one_key, NOT c.relrowsecurity
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, LATERAL (
 WITH RECURSIVE member(oid) AS (SELECT c.oid UNION ALL
  SELECT h.inhrelid FROM member m, LATERAL (SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = m.oid OFFSET 0) h
  WHERE c.relkind = 'p')
 SELECT pg_catalog.bool_or(EXISTS (SELECT FROM pg_catalog.pg_trigger g
   WHERE g.tgrelid = m.oid AND g.tgenabled IN ('A', 'R') AND g.tgname <> '_healer_note_deletion' OFFSET 0)) AS triggers,
  pg_catalog.bool_and((SELECT count(*) <= 1 FROM pg_catalog.pg_index i
   WHERE i.indrelid = m.oid AND (i.indisunique OR i.indisexclusion))) AS one_key
 FROM member m) tree
WHERE n.nspname = w.schema AND c.relname = w.name`

// sequencesQuery selects the sequences that columns of a table own.
const sequencesQuery = `
SELECT d.objid::regclass::text
FROM pg_catalog.pg_depend d
JOIN pg_catalog.pg_class s ON s.oid = d.objid AND s.relkind = 'S'
JOIN pg_catalog.pg_class c ON c.oid = d.refobjid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE d.classid = 'pg_catalog.pg_class'::regclass AND d.refclassid = 'pg_catalog.pg_class'::regclass
  AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i') AND n.nspname = w.schema AND c.relname = w.name
ORDER BY 1`

// sizeQuery selects the fields of Size.
const sizeQuery = `
SELECT size.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
CROSS JOIN LATERAL (
  SELECT coalesce(sum(greatest((SELECT l.reltuples FROM pg_catalog.pg_class l WHERE l.oid = part.oid), 0)::bigint), 0) AS rows,
    coalesce(max(pg_catalog.pg_relation_size(part.oid)), 0) / pg_catalog.current_setting('block_size')::int AS pages,
    coalesce(sum(pg_catalog.pg_table_size(part.oid)), 0) AS bytes
  FROM (SELECT c.oid WHERE c.relkind = 'r' UNION ALL
    SELECT p.relid FROM pg_catalog.pg_partition_tree(c.oid) p WHERE p.isleaf AND c.relkind = 'p') AS part) AS size
WHERE n.nspname = w.schema AND c.relname = w.name AND c.relkind IN ('r', 'p')`
