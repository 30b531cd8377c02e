package merge

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"healer/internal/data/rowsync"
	"healer/internal/data/schema"
	"healer/postgres"
	"healer/topology"
)

// catalog has the constraints of the replicated tables as the returned node has them, and a session on each node that
// is asked for related rows.
type catalog struct {
	node        string
	lookups     rowsync.Lookups
	tables      map[topology.TableName]definition
	uniques     []unique
	references  []reference
	foreignKeys map[topology.TableName]schema.ForeignKeys
	// parents are the tables that foreign keys refer to, constrained all whose rows depend on other rows.
	parents, constrained map[topology.TableName]bool
}

// definition describes a table. Types has those of its stored columns.
type definition struct {
	Table       topology.TableName
	Partitioned bool
	Types       map[string]string
	Uniques     []unique
}

// unique is a unique index. Identifies is set for the primary key and the replica identity.
type unique struct {
	Table                        topology.TableName
	Name, Predicate              string
	Identifies, NullsNotDistinct bool
	Parts                        []indexPart
}

// indexPart is a column or an expression of an index, with its type and its equality operator, all as SQL. Column is
// empty for an expression.
type indexPart struct{ Column, SQL, Type, Equals string }

func (u unique) columns() (out []string) {
	for _, p := range u.Parts {
		out = append(out, p.Column)
	}
	return out
}

// reference is a foreign key, for one pair of partitions if its tables have any. On joins parent t and child c.
type reference struct {
	Name, On      string
	Parent, Child topology.TableName
	Referenced    []string
}

// catalogSQL reads the tables with the schemas $1 and the names $2.
const catalogSQL = `WITH t AS MATERIALIZED (
	SELECT c.oid, c.relkind, jsonb_build_object('schema', n.nspname, 'name', c.relname) AS name
	FROM unnest($1::text[], $2::text[]) AS w(schema, name)
	JOIN pg_namespace n ON n.nspname = w.schema::name JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.name::name
), operators AS NOT MATERIALIZED (
	SELECT oid, format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) AS sql FROM pg_operator
)
SELECT (SELECT coalesce(jsonb_agg(jsonb_build_object('table', t.name, 'partitioned', t.relkind = 'p',
	'types', (SELECT jsonb_object_agg(attname, format_type(atttypid, -1)) FROM pg_attribute
		WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''),
	'uniques', (SELECT jsonb_agg(jsonb_build_object('table', t.name, 'name', (SELECT relname FROM pg_class WHERE oid = i.indexrelid),
		'identifies', (i.indisprimary OR i.indisreplident) AND i.indimmediate, 'nullsnotdistinct', i.indnullsnotdistinct,
		'predicate', coalesce(pg_get_expr(i.indpred, i.indrelid), 'true'),
		'parts', (SELECT jsonb_agg(jsonb_build_object('column', a.attname, 'sql', pg_get_indexdef(i.indexrelid, x.attnum, false),
				'type', format_type(coalesce(a.atttypid, x.atttypid), -1),
				'equals', coalesce((SELECT o.sql FROM pg_opclass c JOIN pg_amop p ON p.amopfamily = c.opcfamily JOIN operators o ON o.oid = p.amopopr
					WHERE c.oid = i.indclass[x.attnum - 1] AND p.amoplefttype = c.opcintype AND p.amoprighttype = c.opcintype
					AND p.amopstrategy = 3 AND NOT i.indisexclusion), '=')) ORDER BY x.attnum)
			FROM pg_attribute x LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[x.attnum - 1]
			WHERE x.attrelid = i.indexrelid AND x.attnum BETWEEN 1 AND i.indnkeyatts)) ORDER BY i.indisprimary DESC, i.indexrelid)
		FROM pg_index i WHERE i.indrelid = t.oid AND i.indisunique AND i.indisvalid))), '[]') FROM t)`

// read reads the definitions of the tables that the returned node replicates.
func (c *catalog) read(ctx context.Context, specs []rowsync.Spec) error {
	var names [][][]byte
	for _, s := range specs {
		if slices.Contains(s.Nodes, c.node) {
			names = append(names, [][]byte{[]byte(s.Name.Schema), []byte(s.Name.Name)})
		}
	}
	if len(names) == 0 {
		return nil
	}
	got, err := c.query(ctx, c.node, catalogSQL, names)
	if err != nil {
		return fmt.Errorf("read the constraints: %w", err)
	}
	var tables []definition
	if err := json.Unmarshal(got[0][0], &tables); err != nil {
		return err
	}
	if err := c.readReferences(ctx, tables); err != nil {
		return postgres.Wrap(c.node, err)
	}
	c.tables, c.uniques = map[topology.TableName]definition{}, nil
	c.parents, c.constrained = map[topology.TableName]bool{}, map[topology.TableName]bool{}
	for _, t := range tables {
		c.tables[t.Table], c.uniques = t, append(c.uniques, t.Uniques...)
		c.constrained[t.Table] = len(t.Uniques) > 1 || len(t.Uniques) == 1 && !t.Uniques[0].Identifies
	}
	for _, ref := range c.references {
		c.parents[ref.Parent], c.constrained[ref.Parent], c.constrained[ref.Child] = true, true, true
	}
	return nil
}

// readReferences reads the foreign keys between the tables. One of a partitioned table binds its partitions, and one
// of a partition the root under which that is published.
func (c *catalog) readReferences(ctx context.Context, tables []definition) error {
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.Table
	}
	conn, err := c.lookups.Conn(ctx, c.node)
	if err != nil {
		return err
	}
	keys, err := schema.ReadForeignKeys(ctx, conn, names)
	if err != nil {
		return err
	}
	c.references, c.foreignKeys = nil, map[topology.TableName]schema.ForeignKeys{}
	for child, byKey := range schema.References(keys) {
		c.foreignKeys[names[child]] = keys[child]
		for i, f := range keys[child].Outgoing {
			for _, parent := range byKey[i] {
				c.references = append(c.references, reference{
					Name: f.Name, On: f.Match("t", "c"), Parent: names[parent], Child: names[child], Referenced: f.ParentColumns,
				})
			}
		}
	}
	return nil
}

// query runs a statement whose parameters are one text[] for each column of some rows.
func (c *catalog) query(ctx context.Context, node, sql string, rows [][][]byte) ([][][]byte, error) {
	got, err := c.lookups.Query(ctx, node, sql, rows)
	return got, postgres.Wrap(node, err)
}

// from renders a table without those that inherit from it, which are replicated by themselves.
func (c *catalog) from(t topology.TableName) string {
	name := postgres.Ident(t.Schema) + "." + postgres.Ident(t.Name)
	if c.tables[t].Partitioned {
		return name
	}
	return "ONLY " + name
}

// childrenFirst orders tables so that each comes before those that it references, as far as there is no circle.
func (c *catalog) childrenFirst(specs []rowsync.Spec) (out []rowsync.Spec) {
	keys := make([]schema.ForeignKeys, len(specs))
	for i, s := range specs {
		keys[i] = c.foreignKeys[s.Name]
	}
	for _, i := range slices.Backward(schema.ParentsFirst(keys)) {
		out = append(out, specs[i])
	}
	return out
}
