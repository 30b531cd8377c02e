package merge

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// lookupBatch is the number of rows whose related rows one statement looks up.
const lookupBatch = 20_000

// tableKey holds the columns that identify the rows of a table. whole is set if the table has no key, and these are all its
// columns.
type tableKey struct {
	columns []string
	whole   bool
}

// keyOf returns the key by which a table was compared, or would be.
func (m *Reconciliation) keyOf(table topology.TableName) tableKey {
	if key, ok := m.keys[table]; ok {
		return key
	}
	def := m.catalog.tables[table]
	if i := slices.IndexFunc(def.Uniques, func(u schema.UniqueIndex) bool { return u.Identifies }); i >= 0 {
		return tableKey{columns: schema.KeyNames(def.Uniques[i].Columns)}
	}
	return tableKey{columns: slices.Sorted(slices.Values(def.Stored())), whole: true}
}

// is reports whether these are the key's columns, in any order.
func (k tableKey) is(columns []string) bool {
	return !k.whole && slices.Equal(slices.Sorted(slices.Values(columns)), slices.Sorted(slices.Values(k.columns)))
}

// list returns the select list for the key of a row; tableKey.of parses its result.
func (k tableKey) list(alias string) string {
	out := make([]string, len(k.columns))
	for i, c := range k.columns {
		out[i] = alias + "." + schema.QuoteIdent(c)
	}
	return strings.Join(out, ", ")
}

func (k tableKey) of(values [][]byte) (key keyset.Key) {
	if k.whole {
		return keyset.WholeKey(values)
	}
	for _, v := range values {
		key = append(key, string(v))
	}
	return key
}

func (k tableKey) values(key keyset.Key) (out [][]byte) {
	if k.whole {
		return key.Values()
	}
	for _, v := range key {
		out = append(out, []byte(v))
	}
	return out
}

// ordinal is the alias of the column that numbers the rows of givenRows from 1. The aliases must differ from every column
// name, because an index expression refers to columns without qualifying them.
const ordinal = `"healer row"`

func given(column int) string { return `"healer value ` + strconv.Itoa(column) + `"` }

// givenRows renders the rows that are passed to catalog.query.
func givenRows(columns int) string {
	var params, names []string
	for i := range columns {
		params, names = append(params, "$"+strconv.Itoa(i+1)+"::text[]"), append(names, given(i))
	}
	return "unnest(" + strings.Join(params, ", ") + ") WITH ORDINALITY AS k(" + strings.Join(names, ", ") + ", " + ordinal + ")"
}

// matching renders the join of given values with the rows t that have them in an index.
func (m *Reconciliation) matching(u unique) string {
	conds := []string{u.covers()}
	for i, p := range u.Columns {
		cond := "(" + p.SQL() + ") " + p.EqualityOperator + " " + given(i) + "::" + p.Type
		if u.NullsNotDistinct {
			cond = "(" + cond + " OR (" + p.SQL() + ") IS NULL AND " + given(i) + " IS NULL)"
		}
		conds = append(conds, cond)
	}
	return givenRows(len(u.Columns)) + " JOIN " + m.catalog.from(u.Table) + " t ON " + strings.Join(conds, " AND ")
}

// named renders the join of given keys with their rows t.
func (m *Reconciliation) named(table topology.TableName) string {
	key, def := m.keyOf(table), m.catalog.tables[table]
	for _, u := range def.Uniques {
		if !key.whole && u.Identifies && slices.Equal(schema.KeyNames(u.Columns), key.columns) {
			return m.matching(unique{table, u})
		}
	}
	var have, want []string
	for i, c := range key.columns {
		column, _ := def.Column(c)
		have, want = append(have, "t."+schema.QuoteIdent(c)), append(want, given(i)+"::"+column.Type)
	}
	return givenRows(len(have)) + " JOIN " + m.catalog.from(table) + " t ON ROW(" + strings.Join(have, ", ") + ")::text = ROW(" + strings.Join(want, ", ") + ")::text"
}

// answer is a result row of a lookup, with the row for which it was looked up.
type answer struct {
	of     rowID
	values [][]byte
}

// lookUp selects columns on a node from a join of given values.
func (m *Reconciliation) lookUp(ctx context.Context, node, columns, from string, asked []answer) (out []answer, err error) {
	for some := range slices.Chunk(asked, lookupBatch) {
		rows := make([][][]byte, len(some))
		for i, a := range some {
			rows[i] = a.values
		}
		got, err := m.catalog.query(ctx, node, "SELECT "+ordinal+", "+columns+" FROM "+from, rows)
		if err != nil {
			return nil, fmt.Errorf("cannot check the constraints of table %s: %w", some[0].of.table, err)
		}
		for _, row := range got {
			i, err := strconv.Atoi(string(row[0]))
			if err != nil {
				return nil, err
			}
			out = append(out, answer{some[i-1].of, row[1:]})
		}
	}
	return out, nil
}

// read selects columns from rows t of one table on a node; rest continues the FROM clause.
func (m *Reconciliation) read(ctx context.Context, node string, ids []rowID, columns, rest string) ([]answer, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	table := ids[0].table
	key, asked := m.keyOf(table), make([]answer, len(ids))
	for i, id := range ids {
		asked[i] = answer{id, key.values(keyset.DecodeKey(id.key))}
	}
	return m.lookUp(ctx, node, columns, m.named(table)+rest, asked)
}

// onSide queries every node of a side that has both tables. One node is not enough: a survivor that kept replicating from the
// returned node may lack the last of the lost transactions, which another survivor has.
func (m *Reconciliation) onSide(side conflict.Side, a, b topology.TableName, ask func(node string) ([]answer, error)) (all []answer, err error) {
	for _, n := range m.specs[a].Nodes {
		if m.sideOf(n) != side || !slices.Contains(m.specs[b].Nodes, n) {
			continue
		}
		found, err := ask(n)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

// related pairs a row with another that was found for it. Both are in Reconciliation.rows.
type related struct{ of, found rowID }

// children returns the rows on a side that reference the parents.
func (m *Reconciliation) children(ctx context.Context, ref reference, side conflict.Side, parents []rowID) ([]related, error) {
	found, err := m.onSide(side, ref.Parent, ref.Child, func(node string) ([]answer, error) {
		return m.read(ctx, node, parents, m.keyOf(ref.Child).list("c"), " JOIN "+m.catalog.from(ref.Child)+" c ON "+ref.On)
	})
	if err != nil {
		return nil, err
	}
	return m.relate(ctx, ref.Child, found)
}

// rivals returns the survivors' rows that have the same unique values as other rows of the returned node.
func (m *Reconciliation) rivals(ctx context.Context, u unique, ids []rowID) ([]related, error) {
	key := m.keyOf(u.Table)
	if key.is(u.columns()) {
		return nil, nil
	}
	var parts []string
	for _, p := range u.Columns {
		parts = append(parts, p.SQL())
	}
	values, err := m.read(ctx, m.Node, ids, strings.Join(parts, ", "), " WHERE "+u.covers())
	if err != nil {
		return nil, err
	}
	found, err := m.onSide(conflict.Survivors, u.Table, u.Table, func(node string) ([]answer, error) {
		return m.lookUp(ctx, node, key.list("t"), m.matching(u), values)
	})
	if err != nil {
		return nil, err
	}
	return m.relate(ctx, u.Table, found)
}

// differIn returns the parents whose referenced columns are not the same on both sides.
func (m *Reconciliation) differIn(ctx context.Context, ref reference, parents []rowID) (map[rowID]bool, error) {
	first, out := map[rowID][][]byte{}, map[rowID]bool{}
	if m.keyOf(ref.Parent).is(ref.Referenced) {
		return out, nil
	}
	for _, side := range []conflict.Side{conflict.Returned, conflict.Survivors} {
		found, err := m.read(ctx, m.nodeOf(side, ref.Parent), parents, tableKey{columns: ref.Referenced}.list("t"), "")
		if err != nil {
			return nil, err
		}
		for _, a := range found {
			out[a.of], first[a.of] = !slices.EqualFunc(first[a.of], a.values, bytes.Equal), a.values
		}
	}
	return out, nil
}

// relate turns answers that hold keys of a table into pairs of related rows. It surveys the rows that are not known yet: they
// are either equal, or were written since the last survey.
func (m *Reconciliation) relate(ctx context.Context, table topology.TableName, found []answer) (out []related, err error) {
	key, spec, known := m.keyOf(table), m.specs[table], map[related]bool{}
	for _, a := range found {
		k := key.of(a.values)
		pair := related{a.of, idOf(table, k)}
		if known[pair] {
			continue
		}
		known[pair], out = true, append(out, pair)
		if m.rows[pair.found] == nil {
			spec.KeyColumns, spec.Keys = key.columns, append(spec.Keys, k)
		}
	}
	if len(spec.Keys) > 0 && !key.whole && len(spec.Filters) == 0 {
		if _, err := m.survey(ctx, []rowsync.Spec{spec}); err != nil {
			return nil, err
		}
	}
	for _, r := range out {
		if m.rows[r.found] == nil {
			m.rows[r.found] = &row{has: [2]bool{true, true}, equal: true, winner: conflict.Survivors}
		}
	}
	return out, nil
}
