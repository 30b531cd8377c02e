package merge

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// catalog holds the constraints of the replicated tables, as read from the returned node, and a session on each node for
// looking up related rows.
type catalog struct {
	node        string
	lookups     rowsync.Lookups
	tables      map[topology.TableName]schema.Table
	uniques     []unique
	references  []reference
	foreignKeys map[topology.TableName]schema.ForeignKeys
	// parents holds the tables that foreign keys reference. constrained holds all tables whose rows depend on other rows.
	parents, constrained map[topology.TableName]bool
}

// unique is a unique index of a table.
type unique struct {
	Table topology.TableName
	schema.UniqueIndex
}

func (u unique) columns() []string { return schema.KeyNames(u.Columns) }

// covers returns the SQL condition for the rows that the index contains.
func (u unique) covers() string { return "(" + cmp.Or(u.Predicate, "true") + ")" }

// reference is a foreign key, for one pair of partitions if its tables have any. On joins parent t and child c.
type reference struct {
	Name, On      string
	Parent, Child topology.TableName
	Referenced    []string
}

// read reads the definitions of the tables that the returned node replicates.
func (c *catalog) read(ctx context.Context, specs []rowsync.Spec) error {
	var names []topology.TableName
	for _, s := range specs {
		if slices.Contains(s.Nodes, c.node) {
			names = append(names, s.Name)
		}
	}
	conn, err := c.lookups.Conn(ctx, c.node)
	if err != nil {
		return postgres.Wrap(c.node, err)
	}
	tables, err := schema.Read(ctx, conn, names, schema.WithUniques)
	if err == nil {
		err = c.readReferences(ctx, conn, names)
	}
	if err != nil {
		return fmt.Errorf("read the constraints: %w", postgres.Wrap(c.node, err))
	}
	c.tables, c.uniques = map[topology.TableName]schema.Table{}, nil
	c.parents, c.constrained = map[topology.TableName]bool{}, map[topology.TableName]bool{}
	for i, t := range tables {
		if t == nil { // the comparison will report it as missing
			t = &schema.Table{Name: names[i]}
		}
		for _, u := range t.Uniques {
			c.uniques = append(c.uniques, unique{t.Name, u})
		}
		c.tables[t.Name], c.constrained[t.Name] = *t, len(t.Uniques) > 1 || len(t.Uniques) == 1 && !t.Uniques[0].Identifies
	}
	for _, ref := range c.references {
		c.parents[ref.Parent], c.constrained[ref.Parent], c.constrained[ref.Child] = true, true, true
	}
	return nil
}

// readReferences reads the foreign keys between the tables. A key on a partitioned table applies to its partitions, and a key
// on a partition applies to the root through which the partition is published.
func (c *catalog) readReferences(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName) error {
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

// from returns the table for a FROM clause, without tables that inherit from it. Those are replicated separately.
func (c *catalog) from(name topology.TableName) string {
	t := schema.Table{Name: name, Partitioned: c.tables[name].Partitioned}
	return t.Only()
}

// childrenFirst orders tables so that each comes before those that it references, except within cycles.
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
