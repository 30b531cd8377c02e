package integrity

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Constraint is a constraint that apply workers do not check, because PostgreSQL enforces it with a trigger: a foreign key, or
// a deferrable unique or exclusion constraint.
type Constraint struct {
	// OID identifies the constraint on its server.
	OID  string
	Name string
	// Table is the table on which it was declared.
	Table schema.Table
	// Valid is false if it is NOT VALID: then older rows may violate it.
	Valid bool
	// Holders are the replicated tables that hold rows of Table: the table itself, its partitions and its ancestors. Parents
	// are the same for the table that a foreign key references.
	Holders, Parents []*schema.Table

	kind    Kind
	foreign schema.ForeignKey
	// columns names the constrained columns or expressions, and values holds the SQL that selects them from the row t.
	columns, values []string
	// broken is the SQL condition that the row t violates the constraint.
	broken string
	// whole is set if the role may read all columns of Table. Otherwise it may read only those of the foreign key.
	whole bool
}

// Kind is the type of a constraint, in PostgreSQL's words.
type Kind string

// The kinds of constraints that replication can break.
const (
	ForeignKey Kind = "foreign key"
	Unique     Kind = "unique constraint"
	Exclusion  Kind = "exclusion constraint"
)

// Unchecked is the SQL condition that row k of pg_constraint is such a constraint, or a partition's copy of one.
const Unchecked = `(k.contype = 'f' OR k.contype IN ('p', 'u', 'x') AND k.condeferrable)`

const declared = ` WHERE ` + Unchecked + ` AND k.conparentid = 0 AND c.relpersistence = 'p'`

const constraintsQuery = `SELECT k.oid, k.conname, k.contype, k.convalidated, n.nspname, c.relname, c.relkind = 'p', has_table_privilege(c.oid, 'SELECT')
FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace` + declared + `
ORDER BY n.nspname, c.relname, k.conname`

// familiesQuery selects the tables on both sides of each constraint.
const familiesQuery = `SELECT k.oid, side.parent, n.nspname, m.relname
FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid,
LATERAL (VALUES (k.conrelid, false), (k.confrelid, true)) AS side(relid, parent),
LATERAL (SELECT relkind, relispartition FROM pg_class WHERE oid = side.relid OFFSET 0) s,
LATERAL (SELECT side.relid UNION SELECT relid::oid FROM pg_partition_ancestors(side.relid) WHERE s.relispartition
	UNION SELECT relid::oid FROM pg_partition_tree(side.relid) WHERE s.relkind = 'p') AS family(relid),
LATERAL (SELECT relnamespace, relname FROM pg_class WHERE oid = family.relid OFFSET 0) m,
LATERAL (SELECT nspname FROM pg_namespace WHERE oid = m.relnamespace OFFSET 0) n` + declared

// elementsQuery selects each column or expression in the indexes of the constraints $1, with the operator by which two rows
// conflict.
const elementsQuery = `SELECT k.oid, pg_get_indexdef(i.indexrelid, e, false), ' COLLATE ' || nullif(i.indcollation[e - 1], 0)::regcollation,
	(SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) FROM pg_operator WHERE oid = coalesce(k.conexclop[e], (
		SELECT ao.amopopr FROM pg_opclass oc JOIN pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amopstrategy = 3
			AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype WHERE oc.oid = i.indclass[e - 1]))),
	i.indnullsnotdistinct, coalesce(pg_get_expr(i.indpred, i.indrelid), 'true')
FROM pg_constraint k JOIN pg_index i ON i.indexrelid = k.conindid, generate_series(1, i.indnkeyatts) AS e
WHERE k.oid = ANY ($1::oid[]) ORDER BY k.oid, e`

// Reading returns the statement that prepares a session for reading constraints and the rows that violate them.
func Reading(conn *pgconn.PgConn) db.Statement {
	return db.Configuring(conn, append(db.TextSettings(),
		db.Set("row_security", "off"), // a parent hidden by a policy must not count as missing
		db.Set("jit", "off"), db.Set("max_parallel_workers_per_gather", "0"),
		db.Set("lock_timeout", "2s"), db.Set("statement_timeout", "1min")))
}

// ReadConstraints returns the constraints that changes to these tables can violate. It sends Reading first, and takes only one
// round trip if there are none.
func ReadConstraints(ctx context.Context, conn *pgconn.PgConn, replicated []topology.TableName) ([]*Constraint, error) {
	got, err := db.AskAll(ctx, conn, Reading(conn), db.Statement{SQL: constraintsQuery}, db.Statement{SQL: familiesQuery})
	if err != nil {
		return nil, fmt.Errorf("read the constraints: %w", err)
	}
	all, tables := parseConstraints(got[1], got[2], replicated)
	if len(all) == 0 {
		return nil, nil
	}
	if err := readKeys(ctx, conn, all, tables); err != nil {
		return nil, err
	}
	if err := defineForeign(ctx, conn, all); err != nil {
		return nil, err
	}
	if err := defineIndexed(ctx, conn, all); err != nil {
		return nil, fmt.Errorf("cannot read the deferrable constraints: %w", err)
	}
	return slices.DeleteFunc(all, func(c *Constraint) bool { return c.broken == "" }), nil // NOT ENFORCED, or just dropped
}

// parseConstraints returns the constraints, and all their Holders and Parents by name. Only the names of these tables are
// filled in.
func parseConstraints(constraints, families db.Rows, replicated []topology.TableName) ([]*Constraint, map[topology.TableName]*schema.Table) {
	kinds := map[string]Kind{"f": ForeignKey, "p": Unique, "u": Unique, "x": Exclusion}
	all, byOID := make([]*Constraint, len(constraints)), map[string]*Constraint{}
	for i, r := range constraints {
		all[i] = &Constraint{
			OID: string(r[0]), Name: string(r[1]), kind: kinds[string(r[2])], Valid: db.IsTrue(r[3]), whole: db.IsTrue(r[7]),
			Table: schema.Table{Name: topology.TableName{Schema: string(r[4]), Name: string(r[5])}, Partitioned: db.IsTrue(r[6])},
		}
		byOID[all[i].OID] = all[i]
	}
	wanted, tables := map[topology.TableName]*schema.Table{}, map[topology.TableName]*schema.Table{}
	for _, name := range replicated {
		wanted[name] = &schema.Table{Name: name}
	}
	for _, r := range families {
		c, t := byOID[string(r[0])], wanted[topology.TableName{Schema: string(r[2]), Name: string(r[3])}]
		if c == nil || t == nil {
			continue
		}
		tables[t.Name] = t
		if db.IsTrue(r[1]) {
			c.Parents = append(c.Parents, t)
		} else {
			c.Holders = append(c.Holders, t)
		}
	}
	return slices.DeleteFunc(all, func(c *Constraint) bool { return len(c.Holders)+len(c.Parents) == 0 }), tables
}

// readKeys reads the definitions of the tables, and the keys of the tables on which the constraints were declared.
func readKeys(ctx context.Context, conn *pgconn.PgConn, all []*Constraint, tables map[topology.TableName]*schema.Table) error {
	for _, c := range all {
		if tables[c.Table.Name] == nil {
			tables[c.Table.Name] = &schema.Table{Name: c.Table.Name}
		}
	}
	read, err := schema.Read(ctx, conn, slices.Collect(maps.Keys(tables)), schema.WithKeys)
	for _, t := range read {
		if t != nil {
			*tables[t.Name] = *t
		}
	}
	for _, c := range all {
		if c.whole {
			c.Table.Keys = tables[c.Table.Name].Keys
		}
	}
	return err
}

func defineForeign(ctx context.Context, conn *pgconn.PgConn, all []*Constraint) error {
	var children []topology.TableName
	for _, c := range all {
		if c.kind == ForeignKey {
			children = append(children, c.Table.Name)
		}
	}
	read, err := schema.ReadForeignKeys(ctx, conn, slices.Compact(children))
	keys := map[string]schema.ForeignKey{}
	for _, of := range read {
		for _, f := range of.Outgoing {
			keys[f.OID] = f
		}
	}
	for _, c := range all {
		if f, enforced := keys[c.OID]; enforced {
			c.foreign, c.columns, c.broken = f, f.ChildColumns, orphaned(f, "t", "")
			for _, name := range f.ChildColumns {
				c.values = append(c.values, "t."+schema.QuoteIdent(name))
			}
		}
	}
	return err
}

func defineIndexed(ctx context.Context, conn *pgconn.PgConn, all []*Constraint) error {
	indexed := slices.DeleteFunc(slices.Clone(all), func(c *Constraint) bool { return c.kind == ForeignKey })
	if len(indexed) == 0 {
		return nil
	}
	oids := make([]string, len(indexed))
	for i, c := range indexed {
		oids[i] = c.OID
	}
	rows, err := db.Query(ctx, conn, elementsQuery, db.TextArray(oids))
	elements := map[string]db.Rows{}
	for _, r := range rows {
		elements[string(r[0])] = append(elements[string(r[0])], r)
	}
	for _, c := range indexed {
		if of := elements[c.OID]; of != nil {
			c.defineClash(of)
		}
	}
	return err
}

// defineClash builds the violation condition from the rows of elementsQuery. Index expressions have unqualified column names,
// so those for row t are computed in a subquery in which the other row, o, is not visible.
func (c *Constraint) defineClash(elements db.Rows) {
	var own, clashes []string
	for i, r := range elements {
		value, alias := "("+string(r[1])+")", `"healer `+strconv.Itoa(i)+`"`
		clash := value + string(r[2]) + " " + string(r[3]) + " own." + alias
		if db.IsTrue(r[4]) {
			clash = "(" + clash + " OR " + value + " IS NULL AND own." + alias + " IS NULL)"
		}
		c.columns, c.values = append(c.columns, string(r[1])), append(c.values, value)
		own, clashes = append(own, value+" AS "+alias), append(clashes, clash)
	}
	predicate := "(" + string(elements[0][5]) + ")"
	c.broken = predicate + " AND EXISTS (SELECT FROM (SELECT " + strings.Join(own, ", ") + ") AS own, " + c.Table.Only() + " AS o WHERE " +
		predicate + " AND " + strings.Join(clashes, " AND ") + " AND (o.tableoid, o.ctid) <> (t.tableoid, t.ctid))"
}

// Foreign reports whether the constraint is a foreign key.
func (c *Constraint) Foreign() bool { return c.kind == ForeignKey }

// ShownByKeys reports whether the keys of the written rows are enough to find all violations. They are not if a table has no
// key or is not replicated, or if a foreign key references columns outside the key, whose old values are unknown.
func (c *Constraint) ShownByKeys() bool {
	if !c.Foreign() {
		return !slices.ContainsFunc(c.Holders, func(t *schema.Table) bool { return len(t.Keys) == 0 })
	}
	return len(c.Holders) > 0 && len(c.Parents) > 0 && !slices.ContainsFunc(c.Parents, func(t *schema.Table) bool {
		return len(t.Keys) == 0 || slices.ContainsFunc(t.Keys, func(k schema.UniqueIndex) bool { return !c.referencesOnly(k.Columns) })
	})
}

// referencesOnly reports whether the key has all columns that a foreign key references.
func (c *Constraint) referencesOnly(key []schema.KeyColumn) bool {
	names := schema.KeyNames(key)
	return !slices.ContainsFunc(c.foreign.ParentColumns, func(name string) bool { return !slices.Contains(names, name) })
}
