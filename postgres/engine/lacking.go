package engine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/internal/text/remedy"
	"healer/postgres"
	"healer/topology"
)

// Lacking returns a table or column that the provider of a subscription sends but the
// node lacks, which makes its apply worker fail; empty if none is known.
func (e *Engine) Lacking(ctx context.Context, node, subscription string) string {
	subs, err := withServer(e, node, func(s *postgres.Server) ([]Subscription, error) { return e.subscriptions(ctx, s) })
	i := slices.IndexFunc(subs, func(sub Subscription) bool { return sub.Name == subscription })
	if err != nil || i < 0 {
		return ""
	}
	l, err := e.linkEnds(ctx, node, e.providers.of(node, subs[i]))
	if err != nil {
		return ""
	}
	if lacks := e.schemaLacks(ctx, l); len(lacks) > 0 {
		return lacks[0].what()
	}
	return ""
}

// lacksShown limits the number of tables that a cause lists. Further tables are listed once these are fixed.
const lacksShown = 5

// SchemaCause names the tables and columns that the provider sends but the node lacks, with the SQL
// that adds them; false if none is known.
func (e *Engine) SchemaCause(ctx context.Context, node, provider string) (topology.Cause, bool) {
	l, err := e.linkEnds(ctx, node, provider)
	if err != nil {
		return topology.Cause{}, false
	}
	lacks := e.schemaLacks(ctx, l)
	if len(lacks) == 0 {
		return topology.Cause{}, false
	}
	var what, sql []string
	known := true
	for _, t := range lacks[:min(len(lacks), lacksShown)] {
		what, sql, known = append(what, t.what()), append(sql, t.sql()), known && t.fillable()
	}
	if !l.sub.Enabled || l.dialect.Extension() != "" { // the error has disabled it, or left it without a worker
		sql = append(sql, l.dialect.Enable(l.sub.Name))
	}
	if l.dialect.Decodable() && slices.ContainsFunc(lacks, func(t lack) bool { return t.whole }) {
		// Without this, the worker would continue and silently skip the table's rows.
		sql = append(sql, "ALTER SUBSCRIPTION "+postgres.Ident(l.sub.Name)+" REFRESH PUBLICATION WITH (copy_data = false)")
	}
	fix := "finish the migration on that node or, if nothing was renamed, run on " + node + ": " +
		remedy.Local(l.dialect.Name(), strings.Join(sql, "; "))
	if !known {
		fix = "finish the migration on " + node + " yourself: the catalogs of " + provider + " do not show which value the new column got in existing rows"
	}
	if l.dialect.Queue().Name != "" { // the statement would fail at what an operator has added
		fix = "if a third node's replicated DDL has yet to reach " + node + ", wait for it; otherwise " + fix
	}
	return topology.Cause{Kind: topology.CauseSchema, Table: lacks[0].String(), Detail: node + " has no " + strings.Join(what, " and no "), Remedy: fix}, true
}

// lack describes a table, or some of its columns, that a subscriber lacks, as the provider defines them.
type lack struct {
	topology.TableName
	Owner   string          `json:"owner"`
	Key     string          `json:"key"`
	Columns []lackingColumn `json:"columns"`
	whole   bool
}

type lackingColumn struct {
	Name string `json:"name"`
	// Type includes the collation. Default is empty if there is none, or if it is from a sequence, which the
	// subscriber may lack too.
	Type    string `json:"type"`
	Default string `json:"default"`
	NotNull bool   `json:"not_null"`
	// Filled is the constant that existing rows received when the column was added. If it is empty, they received NULL, or the
	// table has been Rewritten since, which discards the constant (attmissingval).
	Filled    string `json:"filled"`
	Rewritten bool   `json:"rewritten"`
}

// lackSQL reads the provider's definitions of tables. It searches all partitions for the value that older rows received,
// because a partition that was created later does not store it.
const lackSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', t.schema, 'name', t.name, 'owner', pg_get_userbyid(c.relowner),
		'key', (SELECT pg_get_constraintdef(k.oid) FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'p'),
		'columns', (SELECT jsonb_agg(jsonb_build_object('name', a.attname, 'not_null', a.attnotnull, 'default', pg_get_expr(d.adbin, c.oid),
				'type', format_type(a.atttypid, a.atttypmod) || coalesce(' COLLATE ' || nullif(a.attcollation, y.typcollation)::regcollation::text, ''),
				'filled', (SELECT min(quote_literal(array_to_string(m.attmissingval, ''))) FROM pg_attribute m
					WHERE m.attrelid = ANY (parts.oids) AND m.attname = a.attname AND m.atthasmissing),
				'rewritten', parts.rewritten) ORDER BY a.attnum)
			FROM (SELECT array_agg(p.oid) AS oids, bool_or(p.relfilenode NOT IN (0, p.oid)) AS rewritten FROM pg_class p
				WHERE p.oid = ANY (c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(pg_partition_root(c.oid))))) parts,
			pg_attribute a JOIN pg_type y ON y.oid = a.atttypid
			LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum AND pg_get_expr(d.adbin, d.adrelid) NOT LIKE '%nextval(%'
			WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '')
	) ORDER BY t.schema, t.name), '[]')
	FROM unnest($1::text[], $2::text[]) AS t(schema, name)
	JOIN pg_namespace n ON n.nspname = t.schema JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name`

// rootsSQL selects the root of each given table that is a partition, keyed by the table's index in the list.
const rootsSQL = `SELECT coalesce(jsonb_object_agg(t.i - 1, jsonb_build_object('schema', rn.nspname, 'name', r.relname)), '{}')
	FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS t(schema, name, i)
	JOIN pg_namespace n ON n.nspname = t.schema JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name AND c.relispartition
	JOIN pg_class r ON r.oid = pg_partition_root(c.oid) JOIN pg_namespace rn ON rn.oid = r.relnamespace`

// byRoot replaces partitions with their root tables on the subscriber, because a column cannot be added to a partition.
func byRoot(ctx context.Context, subscriber *postgres.Server, all []lack) (out []lack) {
	var schemas, names []string
	for _, t := range all {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	var roots map[int]topology.TableName
	if len(all) == 0 || subscriber.JSON(ctx, &roots, rootsSQL, schemas, names) != nil {
		return nil
	}
	named := map[topology.TableName]bool{}
	for i, t := range all {
		t.TableName = cmp.Or(roots[i], t.TableName)
		if !named[t.TableName] {
			out, named[t.TableName] = append(out, t), true
		}
	}
	return out
}

// schemaLacks compares what the provider sends with the subscriber's tables. It returns nothing if either
// cannot be read.
func (e *Engine) schemaLacks(ctx context.Context, l linkEnds) (out []lack) {
	lines, err := e.sends(ctx, l.from.Name(), l.sub.Publications)
	if err != nil {
		return nil
	}
	sent := lines.byTable()
	here, err := incompleteTables(ctx, l, slices.Collect(maps.Keys(sent)))
	if err != nil || len(here) == 0 {
		return nil
	}
	var schemas, names []string
	for t := range here {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	var defined []lack
	if l.from.JSONOfTables(ctx, &defined, lackSQL, schemas, names) != nil {
		return nil
	}
	for _, t := range defined {
		own, listed := here[t.TableName], sent[t.TableName][0].Columns
		t.whole = own.Missing
		t.Columns = slices.DeleteFunc(t.Columns, func(c lackingColumn) bool {
			_, exists := own.Column(c.Name)
			return exists || !t.whole && len(listed) > 0 && !slices.Contains(listed, c.Name)
		})
		if t.whole || len(t.Columns) > 0 {
			out = append(out, t)
		}
	}
	return byRoot(ctx, l.to, out)
}

// incompleteTables returns those of the tables that are missing on the subscriber or lack one of the provider's columns. It
// narrows down the list, because reading the full definition of every table would be slow.
func incompleteTables(ctx context.Context, l linkEnds, tables []topology.TableName) (map[topology.TableName]topology.Table, error) {
	has, err := readColumns(ctx, l.to, tables)
	if err != nil {
		return nil, err
	}
	out := make(map[topology.TableName]topology.Table, len(has))
	for _, t := range has {
		out[t.TableName] = t
	}
	theirs, err := readColumns(ctx, l.from, tables)
	for _, t := range theirs {
		own := out[t.TableName]
		if !own.Missing && !slices.ContainsFunc(t.Columns, func(c topology.Column) bool { _, exists := own.Column(c.Name); return !exists }) {
			delete(out, t.TableName)
		}
	}
	return out, err
}

func (t lack) what() string {
	if t.whole {
		return "table " + t.String()
	}
	return "column " + t.Columns[0].Name + " of " + t.String()
}

// fillable reports whether the statements from sql give the subscriber's existing rows the same values that they received on
// the provider. A nullable column without a default is assumed to have started as NULL.
func (t lack) fillable() bool {
	return t.whole || !slices.ContainsFunc(t.Columns, func(c lackingColumn) bool {
		return c.Filled == "" && c.Rewritten && (c.Default != "" || c.NotNull)
	})
}

// definition renders the column with the given default. Without a default the column is nullable, because the
// existing rows will have NULL.
func (c lackingColumn) definition(value string) string {
	sql := postgres.Ident(c.Name) + " " + c.Type
	if value == "" {
		return sql
	}
	sql += " DEFAULT " + value
	if c.NotNull {
		sql += " NOT NULL"
	}
	return sql
}

// addColumns renders SQL that adds the columns, fills the existing rows with the values that they received on the provider, and
// then sets the provider's current defaults.
func (t lack) addColumns(table string) string {
	var adds, defaults []string
	for _, c := range t.Columns {
		adds = append(adds, "ADD COLUMN "+c.definition(c.Filled))
		if alter := "ALTER COLUMN " + postgres.Ident(c.Name); c.Default != "" {
			defaults = append(defaults, alter+" SET DEFAULT "+c.Default)
		} else if c.Filled != "" {
			defaults = append(defaults, alter+" DROP DEFAULT")
		}
	}
	sql := "ALTER TABLE " + table + " " + strings.Join(adds, ", ")
	if len(defaults) > 0 {
		sql += "; ALTER TABLE " + table + " " + strings.Join(defaults, ", ")
	}
	return sql
}

func (t lack) sql() string {
	table := schema.QuoteTable(t.TableName)
	if !t.whole {
		return t.addColumns(table)
	}
	var parts []string
	for _, c := range t.Columns {
		parts = append(parts, c.definition(c.Default))
	}
	if t.Key != "" {
		parts = append(parts, t.Key)
	}
	sql := "CREATE TABLE " + table + " (" + strings.Join(parts, ", ") + "); ALTER TABLE " + table + " OWNER TO " + postgres.Ident(t.Owner)
	if t.Schema != "public" {
		sql = "CREATE SCHEMA IF NOT EXISTS " + postgres.Ident(t.Schema) + " AUTHORIZATION " + postgres.Ident(t.Owner) + "; " + sql
	}
	return sql
}
