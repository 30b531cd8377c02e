package compare

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/lab/localpg"
)

// Result is the result of a comparison.
type Result struct {
	// Tables is how many were compared, Rows how many rows are equal on all nodes, and Differing how many are not.
	Tables          int
	Rows, Differing int64
	// Differences show at most maxDifferences rows of each table, each as the nodes have it.
	Differences []string
}

const maxDifferences = 10

// table is a user's table with its key columns; all names are quoted.
type table struct{ Name, Keys string }

// tablesSQL leaves out Healer's own schema, in which each node keeps notes of its own.
const tablesSQL = `
	select json_build_object('name', format('%I.%I', s.nspname, c.relname), 'keys', (
		select string_agg(format('t.%I', a.attname), ', ' order by k.n)
		from pg_index i, unnest(i.indkey::int2[]) with ordinality k(att, n)
		join pg_attribute a on a.attnum = k.att
		where i.indrelid = c.oid and i.indisprimary and a.attrelid = c.oid))
	from pg_class c join pg_namespace s on s.oid = c.relnamespace
	where c.relkind = 'r' and s.nspname not in ('pg_catalog', 'information_schema', 'healer_ddl')
	order by s.nspname, c.relname`

// Tables compares all tables of users, replicated or not. If the nodes have different tables, that is an error.
func Tables(ctx context.Context, nodes []*localpg.Server) (Result, error) {
	var tables []table
	for i, n := range nodes {
		has, err := localpg.Column[table](ctx, n, tablesSQL)
		if err != nil {
			return Result{}, fmt.Errorf("tables of %s: %w", n.Name(), err)
		}
		if i > 0 && !slices.Equal(tables, has) {
			return Result{}, fmt.Errorf("the tables or keys differ: %s has %v; %s has %v",
				nodes[0].Name(), tables, n.Name(), has)
		}
		tables = has
	}
	res := Result{Tables: len(tables)}
	for _, t := range tables {
		if err := res.add(ctx, nodes, t); err != nil {
			return res, fmt.Errorf("compare %s: %w", t.Name, err)
		}
	}
	return res, nil
}

// add compares a table by its SHA-256, so that only one that differs has to fit into memory.
func (res *Result) add(ctx context.Context, nodes []*localpg.Server, t table) error {
	var rows int64
	sums := map[string]bool{}
	for _, n := range nodes {
		rows = 0
		sum := sha256.New()
		err := t.read(ctx, n, func(_, row string) {
			rows++
			fmt.Fprintf(sum, "%s\x00", row)
		})
		if err != nil {
			return err
		}
		sums[string(sum.Sum(nil))] = true
	}
	if len(sums) > 1 {
		return res.addByKey(ctx, nodes, t)
	}
	res.Rows += rows
	return nil
}

// addByKey finds the rows that differ.
func (res *Result) addByKey(ctx context.Context, nodes []*localpg.Server, t table) error {
	byKey := map[string][]string{} // the row on each node; all its copies, if the table has no key
	for i, n := range nodes {
		err := t.read(ctx, n, func(key, row string) {
			if byKey[key] == nil {
				byKey[key] = make([]string, len(nodes))
			}
			byKey[key][i] += row
		})
		if err != nil {
			return err
		}
	}
	limit := len(res.Differences) + maxDifferences
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		versions := byKey[key]
		if slices.Min(versions) == slices.Max(versions) {
			res.Rows++
			continue
		}
		res.Differing++
		if len(res.Differences) < limit {
			res.Differences = append(res.Differences, t.describe(key, nodes, versions))
		}
	}
	return nil
}

func (t table) describe(key string, nodes []*localpg.Server, versions []string) string {
	words := []string{t.Name, key + ":"}
	for i, row := range versions {
		if row != "" {
			words = append(words, nodes[i].Name()+"="+row)
		}
	}
	return strings.Join(words, " ")
}

// read passes on a node's rows in the order of their keys. Without a primary key, the whole row is the key.
func (t table) read(ctx context.Context, n *localpg.Server, each func(key, row string)) error {
	conn, err := n.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	rows, err := conn.Query(ctx, fmt.Sprintf("select row(%s)::text, t::text from %s t order by %s",
		cmp.Or(t.Keys, "t.*"), t.Name, cmp.Or(t.Keys, "2")))
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name(), err)
	}
	defer rows.Close()
	for rows.Next() {
		var key, row string
		if err := rows.Scan(&key, &row); err != nil {
			return err
		}
		each(key, row)
	}
	return rows.Err()
}
