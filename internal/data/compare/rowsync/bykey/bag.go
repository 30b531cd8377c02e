package bykey

import (
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Tables without a key are compared as bags (multisets): every survivor must have the same number of copies of each row that
// the gap has written; see conflict.Count.

// rowText renders the row of alias t as one text.
func (r *Replica) rowText() string {
	cols := make([]string, len(r.Key))
	for i, k := range r.Key {
		cols[i] = "t." + schema.QuoteIdent(k.Name)
	}
	return "ROW(" + strings.Join(cols, ", ") + ")::text"
}

// wantedText does the same for values given as expressions.
func (r *Replica) wantedText(value func(i int) string) string {
	vals := make([]string, len(r.Key))
	for i, k := range r.Key {
		vals[i] = value(i) + "::" + k.Type
	}
	return "ROW(" + strings.Join(vals, ", ") + ")::text"
}

// copiesQuery counts the copies of each row, and selects the latest of them.
func (r *Replica) copiesQuery() string {
	return `SELECT DISTINCT ON (k.i) ` + evidence.VersionOf("string_agg(t.at, ' ') OVER w", "count(*) OVER w") + r.joinCopies() + `
WINDOW w AS (PARTITION BY k.i)
ORDER BY k.i, ` + db.StoredAt + ` DESC NULLS LAST`
}

// joinCopies renders a FROM clause with the wanted rows k and their copies t.
func (r *Replica) joinCopies() string {
	var args, names []string
	for i := range r.Key {
		args = append(args, "$"+strconv.Itoa(i+1)+"::text[]")
		names = append(names, "k"+strconv.Itoa(i+1))
	}
	want := r.wantedText(func(i int) string { return "k." + names[i] })
	return `
FROM (SELECT k.i, ` + want + ` AS r FROM unnest(` + strings.Join(args, ", ") + `) WITH ORDINALITY AS k(` +
		strings.Join(names, ", ") + `, i) OFFSET 0) AS k
JOIN (SELECT ` + r.rowText() + ` AS r, t.xmin, t.tableoid, t.tableoid || ':' || t.ctid || ':' || t.xmin AS at FROM ` + r.Tab.Only() + ` AS t OFFSET 0) AS t
 ON t.r OPERATOR(pg_catalog.=) k.r`
}

// copies wraps a query that is built on joinCopies. In the versions that copiesQuery returns, Xmin identifies the set of
// copies and Digest is their number.
func (r *Replica) copies(sql string, keys []keyset.Key, found func(int, conflict.Version)) query {
	q := r.versionsBy(db.Statement{SQL: sql, Params: wholeArrays(keys)}, found)
	q.hashes = true
	return q
}

// wholeArrays renders the parameters of copiesQuery: one array for each column.
func wholeArrays(keys []keyset.Key) [][]byte {
	rows := make([][][]byte, len(keys))
	for i, k := range keys {
		rows[i] = k.Values()
	}
	return db.ColumnArrays(rows)
}

// setCopies returns the statement that changes the number of copies of a row from have to target, unless the number has
// changed since the comparison. Its parameters are the row's values. The oldest copies are deleted first.
func (r *Replica) setCopies(have, target int) (sql string) {
	place := func(i int) string { return "$" + strconv.Itoa(i+1) }
	same := "t.r OPERATOR(pg_catalog.=) (SELECT " + r.wantedText(place) + ")"
	source := "(SELECT " + r.rowText() + " AS r, t.tableoid, t.ctid, t.xmin FROM " + r.Tab.Only() + " AS t OFFSET 0) AS t WHERE " + same
	still := "(SELECT count(*) FROM " + source + ") = " + strconv.Itoa(have)
	n := strconv.Itoa(max(target-have, have-target))
	if target > have {
		names, values := make([]string, len(r.Key)), make([]string, len(r.Key))
		for i, k := range r.Key {
			names[i], values[i] = schema.QuoteIdent(k.Name), place(i)+"::"+k.Type
		}
		sql = "INSERT INTO " + r.Tab.SQL() + " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " +
			strings.Join(values, ", ") + " FROM generate_series(1, " + n + ") WHERE " + still
	} else {
		sql = "DELETE FROM " + r.Tab.Only() + " AS d WHERE (d.tableoid, d.ctid) IN (SELECT t.tableoid, t.ctid FROM " + source +
			" ORDER BY " + db.StoredAt + " NULLS FIRST LIMIT " + n + ") AND " + still
	}
	return sql
}

// wholeName names a row of a table without a key.
func (s *Suspect) wholeName() string {
	parts := make([]string, len(s.Key))
	for i, v := range s.Key {
		parts[i] = "NULL"
		if v != keyset.NullValue {
			parts[i] = strings.TrimPrefix(v, keyset.ValueMark)
		}
		if len(parts[i]) > 40 {
			parts[i] = parts[i][:40] + "..."
		}
	}
	return "(" + strings.Join(parts, ", ") + ")"
}
