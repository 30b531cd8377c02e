package duplicate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// probe looks up incoming rows in the unique indexes of one table of the subscriber. The server computes
// their expressions and predicates, so every kind of index is covered.
type probe struct {
	b       *wal.Binding
	indexes []probedIndex
	// rows holds the rows to look up. columns holds their values, as the elements of one array for each column.
	rows    []Duplicate
	columns [][]byte
	// changed holds the position of the first UPDATE or DELETE of each key. After that change the subscriber's row can no
	// longer collide. In a table without a key, all rows count as one.
	changed map[string]int
}

// probedIndex holds the query for one index. For each incoming row that collides, it selects the row's number, the value, and
// the key of the existing row.
type probedIndex struct{ name, columns, sql string }

// probedIndexesSQL selects the SQL fragments for those queries, including for indexes that only a partition has. It skips
// deferrable indexes, which do not stop an apply worker.
const probedIndexesSQL = `
SELECT c.relname, CASE c.relkind WHEN 'i' THEN 'ONLY ' ELSE '' END || i.indrelid::regclass::text,
	concat_ws(' AND ', 'true', pg_get_expr(i.indpred, i.indrelid), pg_get_partition_constraintdef(nullif(i.indrelid, $1::regclass))),
	x.columns, x.named, x.names, x.match
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid, LATERAL (
	SELECT count(*) AS known, string_agg(def, ', ' ORDER BY k) AS columns, string_agg(format('%s AS healer_%s', def, k), ', ') AS named,
		string_agg('healer_' || k, ', ' ORDER BY k) AS names,
		string_agg(format('((%1$s) %2$s OPERATOR(%3$s.%4$s) healer_%5$s OR %6$s AND (%1$s) IS NULL AND healer_%5$s IS NULL)',
			def, 'COLLATE ' || nullif(i.indcollation[k - 1], 0)::regcollation, o.oprnamespace::regnamespace, o.oprname, k,
			i.indnullsnotdistinct::text), ' AND ') AS match
	FROM generate_series(1, i.indnkeyatts) k CROSS JOIN pg_get_indexdef(i.indexrelid, k, true) def
	JOIN pg_opclass oc ON oc.oid = i.indclass[k - 1]
	JOIN pg_amop a ON a.amopfamily = oc.opcfamily AND a.amoplefttype = oc.opcintype AND a.amoprighttype = oc.opcintype AND a.amopstrategy = 3
	JOIN pg_operator o ON o.oid = a.amopopr) x
WHERE i.indisunique AND i.indisready AND i.indimmediate AND NOT i.indisexclusion AND x.known = i.indnkeyatts
	AND (i.indrelid = $1::regclass OR NOT c.relispartition AND i.indrelid IN (SELECT relid FROM pg_partition_tree($1::regclass)))
ORDER BY i.indisprimary DESC, c.relname`

// generatedSQL renders the generated columns of a table for a select list.
const generatedSQL = `SELECT string_agg(format(', %s AS %I', pg_get_expr(d.adbin, d.adrelid), a.attname), '')
FROM pg_attribute a JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum WHERE a.attrelid = $1::regclass AND a.attgenerated <> ''`

func newProbe(ctx context.Context, node string, conn *pgconn.PgConn, rel *wal.Relation) (*probe, error) {
	tab, err := schema.ReadTable(ctx, conn, rel.Table)
	if err != nil {
		return nil, err
	}
	p := &probe{columns: make([][]byte, len(rel.Columns)), changed: map[string]int{}}
	p.b, err = wal.Bind(node, rel, tab)
	if err != nil {
		return nil, err
	}
	generated, err := db.Query(ctx, conn, generatedSQL, []byte(tab.SQL()))
	if err != nil {
		return nil, err
	}
	var key []string
	for _, name := range p.b.KeyColumns() {
		key = append(key, schema.QuoteIdent(name))
	}
	got, err := db.Query(ctx, conn, probedIndexesSQL, []byte(tab.SQL()))
	for _, r := range got {
		table, predicate, named, names, match := r[1], r[2], r[4], r[5], r[6]
		p.indexes = append(p.indexes, probedIndex{name: string(r[0]), columns: string(r[3]), sql: fmt.Sprintf(
			`SELECT healer_i, concat_ws(', ', %s), h.* FROM (SELECT healer_i, %s FROM (SELECT *%s FROM (%s) r) r WHERE %s OFFSET 0) n,
			LATERAL (SELECT %s FROM %s WHERE %s AND %[5]s LIMIT 1) h`,
			names, named, generated[0][0], p.incoming(), predicate, strings.Join(key, ", "), table, match)})
	}
	return p, err
}

// incoming renders the collected rows with the table's stored columns. What was not sent is NULL.
func (p *probe) incoming() string {
	var arrays, names, values []string
	sent := p.b.Rel.Names()
	for i := range sent {
		arrays, names = append(arrays, fmt.Sprintf("$%d::text[]", i+1)), append(names, fmt.Sprintf("c%d", i))
	}
	for _, c := range p.b.Tab.Columns {
		value := "(NULL::" + p.b.Tab.SQL() + ")." + schema.QuoteIdent(c.Name) // a domain may refuse a cast of NULL
		if at := slices.Index(sent, c.Name); at >= 0 {
			value = "u." + names[at] + "::" + c.Type
		}
		if !c.Generated {
			values = append(values, value+" AS "+schema.QuoteIdent(c.Name))
		}
	}
	return "SELECT u.healer_i, " + strings.Join(values, ", ") + " FROM unnest(" + strings.Join(arrays, ", ") +
		") WITH ORDINALITY AS u(" + strings.Join(names, ", ") + ", healer_i)"
}

func (p *probe) id(key keyset.Key) string {
	if p.b.Whole {
		return ""
	}
	return schema.Spelling(p.b.Key, key).Encode()
}

// add collects one incoming change: which row it changes, and the new row that is to be looked up in the unique indexes.
func (p *probe) add(c *wal.Change, change int) {
	if c.Kind != wal.MsgInsert {
		key, ok := p.b.KeyOf(c.Old)
		if !ok {
			key, _ = p.b.KeyOf(c.New)
		}
		if id := p.id(key); p.changed[id] == 0 {
			p.changed[id] = change
		}
	}
	if c.New == nil || len(p.indexes) == 0 {
		return
	}
	key, _ := p.b.KeyOf(c.New)
	p.collect(Duplicate{
		Table: p.b.Rel.Table, LSN: c.Tx.CommitLSN,
		change: change, rows: rowNames{incoming: key.Encode()}, at: c.Tx.Time, b: p.b,
	}, c.New)
}

func (p *probe) collect(as Duplicate, row wal.Tuple) {
	p.rows = append(p.rows, as)
	for i, d := range row {
		p.columns[i] = apply.AppendElement(append(p.columns[i], ','), d)
	}
}

// inTheWay calls found for each row, visible to conn, with which one of the given rows collides. Duplicate.change is the
// position of the given row.
func (t *partyTable) inTheWay(ctx context.Context, conn *pgconn.PgConn, rows []integrity.Row, found func(Duplicate)) error {
	if len(rows) == 0 {
		return nil
	}
	rel := &wal.Relation{Table: t.tab.Name}
	for _, name := range t.tab.Stored() {
		rel.Columns = append(rel.Columns, wal.RelColumn{Name: name, Key: slices.Contains(schema.KeyNames(t.key), name)})
	}
	p, err := newProbe(ctx, t.on.Name, conn, rel)
	if err != nil {
		return err
	}
	for i, row := range rows {
		tuple := make(wal.Tuple, len(rel.Columns))
		for at, c := range rel.Columns {
			if value := row[c.Name]; value != nil {
				tuple[at] = wal.Datum{Kind: wal.DatumText, Text: value}
			}
		}
		p.collect(Duplicate{change: i}, tuple)
	}
	return p.lookUp(ctx, conn, found)
}

// lookUp calls found for the collected rows that collide, and then clears the collection.
func (p *probe) lookUp(ctx context.Context, conn *pgconn.PgConn, found func(Duplicate)) error {
	rows, arrays := p.rows, make([][]byte, len(p.columns))
	p.rows = nil
	if len(rows) == 0 {
		return nil
	}
	for i, elements := range p.columns {
		arrays[i], p.columns[i] = fmt.Appendf(nil, "{%s}", elements[1:]), elements[:0]
	}
	for _, x := range p.indexes {
		got, err := db.Query(ctx, conn, x.sql, arrays...)
		if err != nil {
			return fmt.Errorf("cannot check whether rows that wait to be replicated would violate unique index %s of %s: %w", x.name, p.b.Rel.Table, err)
		}
		for _, r := range got {
			var i int64
			if err := db.Numbers(r, &i); err != nil {
				return err
			}
			d, other := rows[i-1], new(keyset.Table).KeyOf(r[2:])
			if first := p.changed[p.id(other)]; first == 0 || first > d.change {
				d.rows.columns, d.rows.present, d.rows.unique = keyset.Key(p.b.KeyColumns()).Encode(), other.Encode(), x.columns
				d.Index, d.Value = x.name, keyText([]string{x.columns}, []string{string(r[1])})
				found(d)
			}
		}
	}
	return nil
}
