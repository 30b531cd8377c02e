package schema

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// ForeignKey is an enforced foreign key constraint, as it was declared: its tables may be partitions or
// partitioned ancestors of the table that it was read for.
type ForeignKey struct {
	// OID identifies the constraint on its server.
	OID  string
	Name string
	// Child is the referencing table, Parent the referenced one. They have only Name and Partitioned.
	Child, Parent               Table
	ChildColumns, ParentColumns []string
	// MatchFull is set for MATCH FULL, Period if the last column is a PERIOD.
	MatchFull, Period bool
	// Partition is the partition constraint of Child, with unqualified columns, if that is only a part of the
	// table that the key was read for. Otherwise it is empty.
	Partition string

	// operators compare a parent's column with the child's. collations has the parent's COLLATE clause where the
	// child's collation differs.
	operators, collations []string
}

// Match renders the condition that the row child references the row parent.
func (f ForeignKey) Match(parent, child string) string {
	conds := make([]string, len(f.operators))
	for i, op := range f.operators {
		conds[i] = parent + "." + QuoteIdent(f.ParentColumns[i]) + f.collations[i] + " " + op + " " + child + "." + QuoteIdent(f.ChildColumns[i])
	}
	return strings.Join(conds, " AND ")
}

// ForeignKeys are those of one table. One by which it references itself is in both lists.
type ForeignKeys struct {
	// Outgoing have the table as their child, Incoming as their parent.
	Outgoing, Incoming []ForeignKey
}

// foreignKeysQuery selects a row for each column of each key. It goes by pg_depend, because pg_constraint has no
// index on the referenced table. conperiod and conenforced are new in PostgreSQL 18.
const foreignKeysQuery = `
WITH family AS (
	SELECT r.relid::oid, r.below FROM pg_class t JOIN pg_namespace n ON n.oid = t.relnamespace, LATERAL (
		SELECT t.oid::regclass, false UNION SELECT relid, false FROM pg_partition_ancestors(t.oid)
		UNION SELECT relid, level > 0 FROM pg_partition_tree(t.oid)) AS r(relid, below)
	WHERE n.nspname = w.schema AND t.relname = w.name
)
SELECT f.oid, f.conname, f.conrelid IN (SELECT relid FROM family), f.confrelid IN (SELECT relid FROM family),
	f.confmatchtype = 'f', (to_jsonb(f) ->> 'conperiod')::boolean,
	(SELECT pg_get_partition_constraintdef(relid) FROM family WHERE below AND relid = f.conrelid), k.*
FROM (SELECT DISTINCT d.objid FROM family, LATERAL (SELECT objid FROM pg_depend
	WHERE refclassid = 'pg_class'::regclass AND refobjid = family.relid AND classid = 'pg_constraint'::regclass OFFSET 0) d) d,
LATERAL (SELECT * FROM pg_constraint WHERE oid = d.objid AND contype = 'f' AND conparentid = 0 OFFSET 0) f,
LATERAL (
	SELECT (SELECT nspname FROM pg_namespace WHERE oid = ct.relnamespace), ct.relname, ct.relkind = 'p', c.attname,
		(SELECT nspname FROM pg_namespace WHERE oid = pt.relnamespace), pt.relname, pt.relkind = 'p', p.attname,
		(SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) FROM pg_operator WHERE oid = f.conpfeqop[position]),
		' COLLATE ' || nullif(nullif(p.attcollation, c.attcollation), 0)::regcollation, position
	FROM generate_subscripts(f.conkey, 1) AS position,
	LATERAL (SELECT relnamespace, relname, relkind FROM pg_class WHERE oid = f.conrelid OFFSET 0) ct,
	LATERAL (SELECT relnamespace, relname, relkind FROM pg_class WHERE oid = f.confrelid OFFSET 0) pt,
	LATERAL (SELECT attname, attcollation FROM pg_attribute WHERE attrelid = f.conrelid AND attnum = f.conkey[position] OFFSET 0) c,
	LATERAL (SELECT attname, attcollation FROM pg_attribute WHERE attrelid = f.confrelid AND attnum = f.confkey[position] OFFSET 0) p
) k
WHERE to_jsonb(f) ->> 'conenforced' IS DISTINCT FROM 'false'
ORDER BY f.oid, k.position`

// ReadForeignKeys reads the foreign keys of each of the tables in one round trip, in a session with db.TextSettings.
func ReadForeignKeys(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName) ([]ForeignKeys, error) {
	if len(names) == 0 {
		return nil, nil
	}
	got, err := AskTables(ctx, conn, names, ForTables(foreignKeysQuery, names))
	if err != nil {
		return nil, fmt.Errorf("cannot read the foreign keys of %s: %w", names[0], err)
	}
	out := make([]ForeignKeys, len(names))
	for i, rows := range got[0] {
		for len(rows) > 0 {
			first, n := rows[0], 1
			for n < len(rows) && slices.Equal(rows[n][0], first[0]) {
				n++
			}
			key := parseForeignKey(rows[:n])
			if db.IsTrue(first[2]) {
				out[i].Outgoing = append(out[i].Outgoing, key)
			}
			if db.IsTrue(first[3]) {
				out[i].Incoming = append(out[i].Incoming, key)
			}
			rows = rows[n:]
		}
	}
	return out, nil
}

func parseForeignKey(columns db.Rows) ForeignKey {
	table := func(r [][]byte) Table {
		return Table{Name: topology.TableName{Schema: string(r[0]), Name: string(r[1])}, Partitioned: db.IsTrue(r[2])}
	}
	first := columns[0]
	f := ForeignKey{
		OID: string(first[0]), Name: string(first[1]), MatchFull: db.IsTrue(first[4]), Period: db.IsTrue(first[5]),
		Partition: string(first[6]), Child: table(first[7:]), Parent: table(first[11:]),
	}
	for _, r := range columns {
		f.ChildColumns, f.ParentColumns = append(f.ChildColumns, string(r[10])), append(f.ParentColumns, string(r[14]))
		f.operators, f.collations = append(f.operators, string(r[15])), append(f.collations, string(r[16]))
	}
	return f
}

// References returns, for each of the tables whose keys these are, the positions of the tables that it references
// by each of its Outgoing keys. Several partitions can be the parents of one key.
func References(tables []ForeignKeys) [][][]int {
	parents := map[string][]int{}
	for i, t := range tables {
		for _, f := range t.Incoming {
			parents[f.OID] = append(parents[f.OID], i)
		}
	}
	out := make([][][]int, len(tables))
	for i, t := range tables {
		for _, f := range t.Outgoing {
			out[i] = append(out[i], parents[f.OID])
		}
	}
	return out
}

// ParentsFirst returns the positions of the tables whose keys these are, each after those that it references as far
// as they form no cycle, and otherwise in their order.
func ParentsFirst(tables []ForeignKeys) []int {
	references, seen := References(tables), make([]bool, len(tables))
	order := make([]int, 0, len(tables))
	var visit func(int)
	visit = func(i int) {
		if seen[i] {
			return
		}
		seen[i] = true
		for _, parent := range slices.Concat(references[i]...) {
			visit(parent)
		}
		order = append(order, i)
	}
	for i := range tables {
		visit(i)
	}
	return order
}
