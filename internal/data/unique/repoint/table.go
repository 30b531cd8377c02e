package repoint

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// node is a session, with the definitions that it has read.
type node struct {
	*bykey.Survivor
	evidenceNode evidence.Node
	tables       map[topology.TableName]*table
	indexes      schema.Indexes
}

// table is a table on one node.
type table struct {
	*schema.Table
	schema.ForeignKeys
	// key is nil if no index identifies a row.
	key    []schema.KeyColumn
	stored []string
	// references and likeness are nil until they are needed.
	references []reference
	likeness   *duplicate.Likeness
}

func (n *node) exec(ctx context.Context, sql string) error { return n.Conn.Exec(ctx, sql).Close() }

// attempt runs do in a savepoint, so that its failure does not abort an open transaction.
func (n *node) attempt(ctx context.Context, do func() error) error {
	if n.Conn.TxStatus() == 'I' {
		return do()
	}
	if err := n.exec(ctx, "SAVEPOINT healer_row"); err != nil {
		return err
	}
	if err := do(); err != nil {
		return cmp.Or(n.exec(ctx, "ROLLBACK TO healer_row; RELEASE healer_row"), err)
	}
	return n.exec(ctx, "RELEASE healer_row")
}

// table returns a table's definition; nil if the node lacks the table.
func (n *node) table(ctx context.Context, name topology.TableName) (*table, error) {
	if t, known := n.tables[name]; known {
		return t, nil
	}
	tab, err := schema.ReadTable(ctx, n.Conn, name)
	if err != nil || tab == nil {
		return nil, err
	}
	keys, err := schema.ReadForeignKeys(ctx, n.Conn, []topology.TableName{name})
	if err != nil {
		return nil, err
	}
	t := &table{Table: tab, ForeignKeys: keys[0], stored: tab.Stored()}
	if len(tab.Keys) > 0 {
		t.key = tab.Keys[0].Columns
	}
	n.tables[name] = t
	return t, nil
}

// keyColumns returns the key's columns, or all columns if there is no key.
func (t *table) keyColumns() []string {
	if t.key == nil {
		return t.stored
	}
	return schema.KeyNames(t.key)
}

func (t *table) keyOf(row integrity.Row) keyset.Key {
	return (&keyset.Table{Whole: t.key == nil}).KeyOf(valuesOf(row, t.keyColumns()))
}

func valuesOf(row integrity.Row, columns []string) [][]byte {
	values := make([][]byte, len(columns))
	for i, name := range columns {
		values[i] = row[name]
	}
	return values
}

// reference is one way in which the rows of a table reference a row of the table with the duplicates.
type reference struct {
	child *table
	// columns are the child's referencing columns, and parent the columns that they reference.
	columns, parent []string
	// match is the SQL condition that the row t references the row p.
	match string
}

// referencesTo returns a table and its references; none if the node lacks it.
func (n *node) referencesTo(ctx context.Context, name topology.TableName) (*table, []reference, error) {
	to, err := n.table(ctx, name)
	if err != nil || to == nil {
		return nil, nil, err
	}
	all, err := n.references(ctx, to)
	return to, all, err
}

// references returns the references to a table. These are its incoming foreign keys, and also foreign keys to any child key
// that includes such a reference. The latter are needed because a grandchild may arrive after its parent has already got the
// new key.
func (n *node) references(ctx context.Context, to *table) ([]reference, error) {
	if to.references != nil {
		return to.references, nil
	}
	all := []reference{}
	add := func(name topology.TableName, r reference) (err error) {
		r.child, err = n.table(ctx, name)
		same := func(o reference) bool { return o.child == r.child && slices.Equal(o.columns, r.columns) }
		if r.child != nil && !slices.ContainsFunc(all, same) {
			all = append(all, r)
		}
		return err
	}
	for _, f := range to.Incoming {
		if err := add(f.Child.Name, reference{columns: f.ChildColumns, parent: f.ParentColumns, match: f.Match("p", "t")}); err != nil {
			return nil, err
		}
	}
	for i := 0; i < len(all); i++ { //nolint:intrange // all grows meanwhile
		for _, f := range all[i].child.Incoming {
			if r, follows := all[i].through(f, to); follows {
				if err := add(f.Child.Name, r); err != nil {
					return nil, err
				}
			}
		}
	}
	to.references = all
	return all, nil
}

// through extends a reference along a foreign key that references its child table, if that key includes all of the reference's
// columns.
func (r reference) through(f schema.ForeignKey, to *table) (reference, bool) {
	out := reference{parent: r.parent}
	var conditions []string
	for i, name := range r.columns {
		at := slices.Index(f.ParentColumns, name)
		if at < 0 {
			return out, false
		}
		c, _ := to.Column(r.parent[i])
		out.columns = append(out.columns, f.ChildColumns[at])
		conditions = append(conditions, "t."+schema.QuoteIdent(f.ChildColumns[at])+" "+cmp.Or(c.EqualityOperator, "=")+" p."+schema.QuoteIdent(c.Name))
	}
	out.match = strings.Join(conditions, " AND ")
	return out, true
}

// parents renders rows p with the referenced columns of a table, numbered from 1 in k.i.
func (r reference) parents(of *table, values [][][]byte) db.Statement {
	var arrays, names, casts []string
	for i, name := range r.parent {
		c, _ := of.Column(name)
		n := strconv.Itoa(i + 1)
		arrays, names = append(arrays, "$"+n+"::text[]"), append(names, "k"+n)
		casts = append(casts, "k.k"+n+"::"+c.Type+" AS "+schema.QuoteIdent(name))
	}
	return db.Statement{
		SQL: "unnest(" + strings.Join(arrays, ", ") + ") WITH ORDINALITY AS k(" + strings.Join(names, ", ") + ", i) CROSS JOIN LATERAL (SELECT " +
			strings.Join(casts, ", ") + ") AS p",
		Params: db.ColumnArrays(values),
	}
}

// referencedIn returns the values by which children reference one of the two rows; nil if they cannot do so through these columns.
func referencedIn(d topology.Duplicate, row int, columns []string) [][]byte {
	values := make([][]byte, len(columns))
	for i, name := range columns {
		other, known := d.Referenced[name]
		switch at := slices.Index(d.Columns, name); {
		case at >= 0:
			values[i] = []byte(d.Keys[row][at])
		case known:
			values[i] = []byte(other[row])
		default:
			return nil
		}
	}
	return values
}
