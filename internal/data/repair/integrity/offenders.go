package integrity

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// The functions in this file only read, in a session that Reading has prepared. A violation that they find may be temporary,
// because a parent and its child can arrive over different links. It counts only if Still finds it again after all nodes have
// applied each other's commits.

// Offender is a row that violates a constraint.
type Offender struct {
	// Key is nil if the table has none, or the role may not read it.
	Key keyset.Key `json:"key,omitempty"`
	// Values holds the constrained values, separated by commas.
	Values string `json:"values"`
}

func (o Offender) compare(other Offender) int {
	if by := strings.Compare(o.Values, other.Values); by != 0 {
		return by
	}
	return slices.Compare(o.Key, other.Key)
}

const (
	// pagesPerScan is how many pages one statement of Scan reads, so that it delays neither a migration nor VACUUM. It reads
	// at least leastPages of each partition.
	pagesPerScan, leastPages = 2048, 16
	pagesQuery               = `SELECT count(*), coalesce(max(pg_relation_size(relid)), 0) / current_setting('block_size')::int
		FROM (SELECT $1::regclass UNION SELECT relid FROM pg_partition_tree($1::regclass)) AS family(relid)`
)

// Scan checks one range of the table's pages, starting at the page from, and returns at most most offenders. next is the first
// page of the next range, or 0 after the last.
func (c *Constraint) Scan(ctx context.Context, conn *pgconn.PgConn, from int64, most int) (found []Offender, next int64, _ error) {
	if !c.whole {
		found, err := c.ask(ctx, conn, c.selecting("", "true")+limit(most))
		return found, 0, err
	}
	var tables, pages int64
	got, err := db.Query(ctx, conn, pagesQuery, []byte(c.Table.SQL()))
	if err == nil {
		err = db.Numbers(got[0], &tables, &pages)
	}
	if err != nil || from >= pages {
		return nil, 0, c.failed(err)
	}
	next = from + max(pagesPerScan/tables, leastPages)
	part := fmt.Sprintf("t.ctid >= '(%d,0)' AND t.ctid < '(%d,0)'", from, next)
	found, err = c.ask(ctx, conn, c.selecting("", part)+limit(most))
	if next >= pages {
		next = 0
	}
	return found, next, err
}

// Written returns up to most offenders that writes to these rows may have created: the rows themselves, and the children of
// those among removed that are gone. The rows themselves are not checked against a NOT VALID key, which may never have accepted them.
func (c *Constraint) Written(ctx context.Context, conn *pgconn.PgConn, table topology.TableName, columns []string, keys, removed []keyset.Key, most int) (found []Offender, err error) {
	if key := keyOf(c.Holders, table, columns); key != nil && c.Valid && c.whole {
		found, err = c.among(ctx, conn, key, keys, most)
		if err != nil {
			return nil, err
		}
	}
	key := keyOf(c.Parents, table, columns)
	if key == nil || len(removed) == 0 || !c.referencesOnly(key) {
		return found, nil
	}
	children, err := c.orphanedChildren(ctx, conn, key, removed, most)
	return append(found, children...), err
}

func keyOf(tables []*schema.Table, name topology.TableName, columns []string) []schema.KeyColumn {
	if i := slices.IndexFunc(tables, func(t *schema.Table) bool { return t.Name == name }); i >= 0 {
		return tables[i].KeyOn(columns)
	}
	return nil
}

// Still returns those of the rows that still violate the constraint, with the same values.
func (c *Constraint) Still(ctx context.Context, conn *pgconn.PgConn, rows []Offender) ([]Offender, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	keys, values := make([]keyset.Key, len(rows)), make([]string, len(rows))
	for i, r := range rows {
		keys[i], values[i] = r.Key, r.Values
	}
	if key := c.key(); key != nil && !slices.ContainsFunc(keys, func(k keyset.Key) bool { return len(k) != len(key) }) {
		now, err := c.among(ctx, conn, key, keys, len(keys))
		return slices.DeleteFunc(now, func(o Offender) bool { return !slices.Contains(values, o.Values) }), err
	}
	return c.ask(ctx, conn, "SELECT DISTINCT * FROM ("+c.selecting("", c.valuesSQL()+" = ANY ($1::text[])")+") AS q", db.TextArray(values))
}

// among returns the offenders among the rows with these keys. It looks up each row separately, because a join might read the
// whole table.
func (c *Constraint) among(ctx context.Context, conn *pgconn.PgConn, key []schema.KeyColumn, keys []keyset.Key, most int) ([]Offender, error) {
	rows, same := listed(key, "t")
	return c.ask(ctx, conn, "SELECT q.* FROM "+rows+", LATERAL ("+c.selecting("", same)+" OFFSET 0) AS q"+limit(most), schema.KeyArrays(keys)...)
}

// orphanedChildren returns the children of those parent keys that no longer exist. If the child table has no suitable index,
// it is scanned once for all keys, whereas PostgreSQL scans it once for each.
func (c *Constraint) orphanedChildren(ctx context.Context, conn *pgconn.PgConn, key []schema.KeyColumn, keys []keyset.Key, most int) ([]Offender, error) {
	var referenced []schema.KeyColumn
	var at []int
	for i, column := range key {
		if slices.Contains(c.foreign.ParentColumns, column.Name) {
			referenced, at = append(referenced, column), append(at, i)
		}
	}
	all := schema.KeyArrays(keys)
	params := make([][]byte, len(at))
	for i := range at {
		params[i] = all[at[i]]
	}
	rows, same := listed(referenced, "p")
	gone, err := db.Query(ctx, conn, "SELECT * FROM "+rows+" WHERE NOT EXISTS (SELECT FROM "+c.foreign.Parent.Only()+" AS p WHERE "+same+" OFFSET 0)", params...)
	if err != nil || len(gone) == 0 {
		return nil, c.failed(err)
	}
	return c.ask(ctx, conn, c.selecting(rows+", ", c.foreign.Match("k", "t"))+limit(most), db.ColumnArrays(gone)...)
}

// listed returns SQL for a row source k with the columns of a key, built from one text[] parameter for each column. It also
// returns the condition that the row with the alias other has that key.
func listed(key []schema.KeyColumn, other string) (rows, same string) {
	var arrays, names, casts, equal []string
	for i, column := range key {
		name := schema.QuoteIdent(column.Name)
		arrays, names = append(arrays, "$"+strconv.Itoa(i+1)+"::text[]"), append(names, name)
		casts = append(casts, name+"::"+column.Type+" AS "+name)
		equal = append(equal, other+"."+name+" "+column.EqualityOperator+" k."+name)
	}
	return "(SELECT " + strings.Join(casts, ", ") + " FROM unnest(" + strings.Join(arrays, ", ") + ") AS texts(" + strings.Join(names, ", ") + ")) AS k",
		strings.Join(equal, " AND ")
}

func (c *Constraint) key() []schema.KeyColumn {
	if len(c.Table.Keys) == 0 {
		return nil
	}
	return c.Table.Keys[0].Columns
}

func (c *Constraint) valuesSQL() string {
	return "array_to_string(ARRAY[" + strings.Join(c.values, `::text COLLATE "C", `) + `::text COLLATE "C"], ', ', 'null')`
}

// selecting renders the query for the offenders t that meet a condition.
func (c *Constraint) selecting(beside, condition string) string {
	columns := []string{c.valuesSQL() + ` AS "healer values"`}
	for _, k := range c.key() {
		columns = append(columns, "t."+schema.QuoteIdent(k.Name))
	}
	return "SELECT " + strings.Join(columns, ", ") + " FROM " + beside + c.Table.Only() + " AS t WHERE " + condition + " AND " + c.broken
}

func limit(most int) string { return " LIMIT " + strconv.Itoa(most) }

func (c *Constraint) ask(ctx context.Context, conn *pgconn.PgConn, sql string, params ...[]byte) ([]Offender, error) {
	rows, err := db.Query(ctx, conn, sql, params...)
	found := make([]Offender, len(rows))
	for i, r := range rows {
		found[i].Values = string(r[0])
		for _, v := range r[1:] {
			found[i].Key = append(found[i].Key, string(v))
		}
	}
	return found, c.failed(err)
}

func (c *Constraint) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot check %s %s of %s: %w", c.kind, c.Name, c.Table.Name, err)
}

// Awaiting returns a function that reports whether an offender is a child of an unresolved duplicate. Until a duplicate is
// resolved, each node has only one of the two rows, but the children of both.
func (c *Constraint) Awaiting(duplicates []topology.Duplicate) func(Offender) bool {
	parents := map[string]bool{}
	for _, d := range duplicates {
		if !slices.ContainsFunc(c.Parents, func(t *schema.Table) bool { return t.Name == d.Table }) {
			continue
		}
		for _, key := range d.Keys {
			values := make([]string, len(c.foreign.ParentColumns))
			for i, name := range c.foreign.ParentColumns {
				at := slices.Index(d.Columns, name)
				if at < 0 { // its values are not known
					return func(Offender) bool { return true }
				}
				values[i] = key[at]
			}
			parents[strings.Join(values, ", ")] = true
		}
	}
	return func(o Offender) bool { return parents[o.Values] }
}
