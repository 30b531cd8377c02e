package schema

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/db"
	"healer/internal/data/keyset"
	"healer/topology"
)

// Table is a table's definition on one server.
type Table struct {
	Name topology.TableName
	// Partitioned is set for a partitioned table, whose rows are in its partitions.
	Partitioned bool
	// HasReplicaIdentity is set when the table has a replica identity. Without one, PostgreSQL
	// refuses to delete its rows if deletions are published.
	HasReplicaIdentity bool
	Columns            []Column
	// Keys are the unique indexes that can identify a row: first the primary key, then
	// the replica identity index if it is a different one.
	Keys []UniqueIndex
	// Sequences are the sequences that the columns own, as SQL names.
	Sequences []string
	// Created is when the table was made, Named when it got its name or its owner; see AlteredAt.
	Created, Named int64
	Bulk           Bulk
}

// Bulk says how many rows of a table can be written at once.
type Bulk struct {
	// Possible is false if triggers or rules fire for replicated changes, because they may distinguish one
	// statement from many; or if a cast from text is a user's function, because that may differ from the
	// type's input function.
	Possible bool
	// AnyOrder is set when there is no unique constraint besides the key.
	AnyOrder bool
	// Copy is set when COPY may write the rows, which row security forbids.
	Copy bool
}

// Column is a column of a table.
type Column struct {
	Name string
	// Type is the type's SQL name, qualified, without a modifier.
	Type string
	// Generated columns are computed by the server and never written.
	Generated bool
	// GeneratedAlways marks GENERATED ALWAYS AS IDENTITY: an INSERT can set it only with
	// OVERRIDING SYSTEM VALUE, an UPDATE never.
	GeneratedAlways bool
	// EqualityOperator is the btree equality operator of a plain type, empty where there is none.
	// Equal texts are equal by it, but not the other way round.
	EqualityOperator string
	// DeltaApply is set for a column that adds the difference made by an UPDATE instead of
	// taking its value: an option that Spock's patches add to PostgreSQL.
	DeltaApply bool
	// Altered is when the column was last altered; see AlteredAt.
	Altered int64
}

// UniqueIndex is a unique index on columns.
type UniqueIndex struct {
	Columns []KeyColumn
}

// KeyColumn is a column of a key with the equality operator of its index, which for user
// types may be outside pg_catalog.
type KeyColumn struct {
	Name, Type, EqualityOperator string
	// Temporal is set for the columns of a key WITHOUT OVERLAPS.
	Temporal bool
}

// Column returns the column with that name, if there is one.
func (t *Table) Column(name string) (Column, bool) {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Name == name })
	if i < 0 {
		return Column{}, false
	}
	return t.Columns[i], true
}

// Writable returns the name of a column that an UPDATE may set.
func (t *Table) Writable() (string, bool) {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return !c.Generated && !c.GeneratedAlways })
	if i < 0 {
		return "", false
	}
	return t.Columns[i].Name, true
}

// SQL is the table as a target of INSERT.
func (t *Table) SQL() string { return QuoteTable(t.Name) }

// Only is the table as a target of UPDATE, DELETE and SELECT: without the tables that
// inherit from it, as in logical replication.
func (t *Table) Only() string {
	if t.Partitioned {
		return t.SQL()
	}
	return "ONLY " + t.SQL()
}

func columnsQuery() string {
	return `
SELECT c.relkind = 'p', a.attname, pg_catalog.format_type(a.atttypid, -1),
       a.attgenerated <> '', a.attidentity = 'a',
       CASE c.relreplident
         WHEN 'f' THEN true WHEN 'n' THEN false
         ELSE EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisvalid
           AND CASE c.relreplident WHEN 'd' THEN i.indisprimary ELSE i.indisreplident END)
       END,
       (SELECT n.nspname FROM pg_catalog.pg_namespace n WHERE n.oid = op.oprnamespace), op.oprname,
       EXISTS (SELECT FROM pg_catalog.unnest(a.attoptions) AS o(option) WHERE pg_catalog.starts_with(o.option, 'delta_apply_function=')),
       ` + AlteredAt("a") + `,
       (SELECT ` + AlteredAt("s") + ` FROM pg_catalog.pg_attribute s WHERE s.attrelid = c.oid AND s.attnum = -1),
       (SELECT ` + AlteredAt("y") + ` FROM pg_catalog.pg_type y WHERE y.oid = c.reltype)
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
JOIN pg_catalog.pg_type ty ON ty.oid = a.atttypid
LEFT JOIN (pg_catalog.pg_opclass oc
  JOIN pg_catalog.pg_am am ON am.oid = oc.opcmethod AND am.amname = 'btree'
  JOIN pg_catalog.pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amoplefttype = oc.opcintype
    AND ao.amoprighttype = oc.opcintype AND ao.amopstrategy = 3
  JOIN pg_catalog.pg_operator op ON op.oid = ao.amopopr)
  ON oc.opcdefault AND ty.typtype IN ('b', 'e') AND ty.typcategory <> 'A' AND oc.opcintype = CASE
    WHEN ty.typtype = 'e' THEN 'pg_catalog.anyenum'::regtype
    WHEN ty.oid = 'pg_catalog.varchar'::regtype THEN 'pg_catalog.text'::regtype
    ELSE ty.oid END
WHERE n.nspname = w.schema AND c.relname = w.name AND c.relkind IN ('r', 'p')
ORDER BY a.attnum`
}

// uniquesQuery lists the columns of all unique indexes, keysQuery those of the indexes
// that can identify rows, the primary key first. Left out are deferrable indexes, which
// cannot arbitrate ON CONFLICT and do not stop an apply worker, and indexes on expressions or
// part of the table. A key WITHOUT OVERLAPS has a GiST index, whose strategies have no fixed
// numbers.
const (
	uniquesQuery = indexColumns + indexOrder
	keysQuery    = indexColumns + " AND a.attnotnull AND (i.indisprimary OR i.indisreplident)" + indexOrder
	indexOrder   = " ORDER BY i.indisprimary DESC, i.indexrelid, k.pos"
	indexColumns = `
SELECT i.indexrelid, a.attname, pg_catalog.format_type(a.atttypid, -1), opn.nspname, op.oprname, i.indisexclusion
FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_class c ON c.oid = i.indrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
CROSS JOIN LATERAL pg_catalog.generate_series(0, i.indnkeyatts - 1) AS k(pos)
JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[k.pos]
JOIN pg_catalog.pg_opclass oc ON oc.oid = i.indclass[k.pos]
JOIN pg_catalog.pg_am am ON am.oid = oc.opcmethod AND am.amname IN ('btree', 'gist')
JOIN pg_catalog.pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amoplefttype = oc.opcintype
  AND ao.amoprighttype = oc.opcintype
JOIN pg_catalog.pg_operator op ON op.oid = ao.amopopr
  AND CASE am.amname WHEN 'btree' THEN ao.amopstrategy = 3 ELSE op.oprname = '=' END
JOIN pg_catalog.pg_namespace opn ON opn.oid = op.oprnamespace
WHERE n.nspname = w.schema AND c.relname = w.name AND c.relkind IN ('r', 'p')
  AND i.indisunique AND i.indisvalid AND i.indimmediate AND i.indpred IS NULL AND i.indexprs IS NULL`
)

// bulkQuery selects the fields of Bulk.
const bulkQuery = `
SELECT c.relkind = 'r'
 AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger g
  WHERE g.tgrelid = c.oid AND g.tgenabled IN ('A', 'R') OFFSET 0)
 AND NOT EXISTS (SELECT FROM pg_catalog.pg_rewrite r
  WHERE r.ev_class = c.oid AND r.ev_enabled IN ('A', 'R') OFFSET 0)
 AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a
  JOIN pg_catalog.pg_cast k ON k.casttarget = a.atttypid
  WHERE a.attrelid = c.oid AND k.castsource = 'pg_catalog.text'::pg_catalog.regtype
   AND k.castmethod = 'f' AND k.oid >= 16384 OFFSET 0),
 (SELECT count(*) <= 1 FROM pg_catalog.pg_index i
  WHERE i.indrelid = c.oid AND (i.indisunique OR i.indisexclusion)),
 NOT c.relrowsecurity
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE n.nspname = w.schema AND c.relname = w.name`

// ReadTable reads a table's definition; nil when there is no such table.
func ReadTable(ctx context.Context, conn *pgconn.PgConn, name topology.TableName) (*Table, error) {
	all, err := ReadTables(ctx, conn, []topology.TableName{name})
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// ReadTables is ReadTable for each of the names, in one round trip.
func ReadTables(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName) ([]*Table, error) {
	got, err := AskTables(ctx, conn, names, ForTables(columnsQuery(), names), ForTables(keysQuery, names),
		ForTables(sequencesQuery, names), ForTables(bulkQuery, names))
	out := make([]*Table, len(names))
	for i := 0; err == nil && i < len(names); i++ {
		if columns := got[0][i]; len(columns) > 0 {
			out[i], err = parseTable(names[i], columns, got[1][i], got[2][i], got[3][i])
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read the definition of %s: %w", names[0], err)
	}
	return out, nil
}

func parseTable(name topology.TableName, columns, keys, sequences, bulk db.Rows) (*Table, error) {
	t := &Table{Name: name, Keys: parseIndexes(keys)}
	for _, r := range columns {
		t.Partitioned, t.HasReplicaIdentity = db.IsTrue(r[0]), db.IsTrue(r[5])
		c := Column{Name: string(r[1]), Type: string(r[2]), Generated: db.IsTrue(r[3]), GeneratedAlways: db.IsTrue(r[4]), DeltaApply: db.IsTrue(r[8])}
		if err := db.Numbers(r[9:], &c.Altered, &t.Created, &t.Named); err != nil {
			return nil, err
		}
		if r[7] != nil {
			c.EqualityOperator = operator(r[6], r[7])
		}
		t.Columns = append(t.Columns, c)
	}
	for _, r := range sequences {
		t.Sequences = append(t.Sequences, string(r[0]))
	}
	for _, r := range bulk {
		t.Bulk = Bulk{Possible: db.IsTrue(r[0]), AnyOrder: db.IsTrue(r[1]), Copy: db.IsTrue(r[2])}
	}
	return t, nil
}

// ReadUniques reads all unique indexes of a table.
func ReadUniques(ctx context.Context, conn *pgconn.PgConn, name topology.TableName) ([]UniqueIndex, error) {
	names := []topology.TableName{name}
	got, err := AskTables(ctx, conn, names, ForTables(uniquesQuery, names))
	if err != nil {
		return nil, fmt.Errorf("read the keys of %s: %w", name, err)
	}
	return parseIndexes(got[0][0]), nil
}

func parseIndexes(rows db.Rows) (out []UniqueIndex) {
	last := ""
	for _, r := range rows {
		if id := string(r[0]); id != last {
			out = append(out, UniqueIndex{})
			last = id
		}
		k := &out[len(out)-1]
		k.Columns = append(k.Columns, KeyColumn{
			Name: string(r[1]), Type: string(r[2]),
			EqualityOperator: operator(r[3], r[4]), Temporal: db.IsTrue(r[5]),
		})
	}
	return out
}

// operator renders an operator so that it does not depend on the search path.
func operator(schema, name []byte) string {
	return "OPERATOR(" + QuoteIdent(string(schema)) + "." + string(name) + ")"
}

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

// KeyOn returns the unique index on exactly these columns, in their order.
func (t *Table) KeyOn(columns []string) []KeyColumn {
	for _, k := range t.Keys {
		names := make([]string, len(k.Columns))
		for i, c := range k.Columns {
			names[i] = c.Name
		}
		if order := keyset.Permutation(columns, names); order != nil {
			out := make([]KeyColumn, len(order))
			for i, j := range order {
				out[i] = k.Columns[j]
			}
			return out
		}
	}
	return nil
}

// RowOf returns all columns as a key; nil when one is missing.
func (t *Table) RowOf(columns []string) []KeyColumn {
	key := make([]KeyColumn, 0, len(columns))
	for _, name := range columns {
		c, ok := t.Column(name)
		if !ok || c.Generated {
			return nil
		}
		key = append(key, KeyColumn{Name: c.Name, Type: c.Type, EqualityOperator: c.EqualityOperator})
	}
	return key
}
