package schema

import (
	"strconv"
	"strings"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
)

// JoinKeys renders a FROM clause that joins a table t to a set of keys k, which has one
// text[] parameter for each key column; k.i numbers the keys from 1. Values are cast one
// by one, so that columns of any type, also arrays, can be keys.
func JoinKeys(t *Table, key []KeyColumn) string { return joinKeys("JOIN", t, key) }

// LeftJoinKeys is JoinKeys that also has the keys without a row.
func LeftJoinKeys(t *Table, key []KeyColumn) string { return joinKeys("LEFT JOIN", t, key) }

func joinKeys(join string, t *Table, key []KeyColumn) string {
	var args, names, on []string
	for i, c := range key {
		n := strconv.Itoa(i + 1)
		args = append(args, "$"+n+"::text[]")
		names = append(names, "k"+n)
		on = append(on, "t."+QuoteIdent(c.Name)+" "+c.EqualityOperator+" k.k"+n+"::"+c.Type)
	}
	// Not qualified with pg_catalog: only then does PostgreSQL accept several arrays.
	return "unnest(" + strings.Join(args, ", ") + ") WITH ORDINALITY AS k(" +
		strings.Join(names, ", ") + ", i) " + join + " " + t.Only() + " AS t ON " + strings.Join(on, " AND ")
}

// AmongKeys is JoinKeys without k, for a key of one column whose type has arrays.
func AmongKeys(t *Table, key KeyColumn) string {
	return t.Only() + " AS t WHERE t." + QuoteIdent(key.Name) + " " + key.EqualityOperator + " ANY ($1::text[]::" + key.Type + "[])"
}

// KeyArrays encodes keys as the query parameters that JoinKeys expects: one text[] for each key column.
func KeyArrays(keys []keyset.Key) [][]byte {
	if len(keys) == 0 {
		return nil
	}
	out := make([][]byte, len(keys[0]))
	column := make([]string, len(keys))
	for c := range out {
		for i, k := range keys {
			column[i] = k[c]
		}
		out[c] = db.TextArray(column)
	}
	return out
}

// OneVersion renders the condition for one version of one row t; its parameters are
// appended to params.
func OneVersion(columns []KeyColumn, key keyset.Key, xmin string, params [][]byte) (string, [][]byte) {
	where, params := OneRow(columns, key, params)
	params = append(params, []byte(xmin))
	return where + " AND t.xmin = $" + strconv.Itoa(len(params)), params
}

// OneRow is like OneVersion for any version of the row.
func OneRow(columns []KeyColumn, key keyset.Key, params [][]byte) (string, [][]byte) {
	conds := make([]string, 0, len(key))
	for i, k := range columns {
		params = append(params, []byte(key[i]))
		conds = append(conds, "t."+QuoteIdent(k.Name)+" "+k.EqualityOperator+" $"+strconv.Itoa(len(params)))
	}
	return strings.Join(conds, " AND "), params
}

// Temporal reports whether a key is one WITHOUT OVERLAPS.
func Temporal(key []KeyColumn) bool { return len(key) > 0 && key[0].Temporal }

// UnlessPresent ends an INSERT that does nothing if a row has the key. A temporal key cannot be named in
// ON CONFLICT: there the constraint refuses the row.
func UnlessPresent(key []KeyColumn) string {
	if Temporal(key) {
		return ""
	}
	names := make([]string, len(key))
	for i, k := range key {
		names[i] = QuoteIdent(k.Name)
	}
	return " ON CONFLICT (" + strings.Join(names, ", ") + ") DO NOTHING"
}

// NamedKey returns a key's values by column. If the key is a whole row, NULLs are left
// out.
func NamedKey(columns []KeyColumn, key keyset.Key, keyless bool) map[string]string {
	out := make(map[string]string, len(key))
	left := keyText
	for i, v := range key {
		if keyless && v == keyset.NullValue {
			continue
		}
		if keyless {
			v = strings.TrimPrefix(v, keyset.ValueMark)
		}
		left -= len(columns[i].Name)
		if left <= 0 {
			break
		}
		if len(v) > left {
			v = strings.ToValidUTF8(v[:left], "") + "..."
		}
		left -= len(v)
		out[columns[i].Name] = v
	}
	return out
}

// keyText is how many bytes of a key a report shows: a thousand conflicts should fit into
// a line of the journal, and some of them into an event.
const keyText = 256
