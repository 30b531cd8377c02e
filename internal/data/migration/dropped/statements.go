package dropped

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// columns returns the columns to restore.
func (d definition) columns() []*catalog.Object {
	return slices.DeleteFunc(slices.Clone(d.Needed.Now.Objects), func(o *catalog.Object) bool {
		return o.Kind != catalog.Column || o.Table() != d.table || d.Columns != nil && !slices.Contains(d.Columns, o.Name)
	})
}

func each(names []string, format, separator string) string {
	parts := make([]string, len(names))
	for i, name := range names {
		parts[i] = fmt.Sprintf(format, schema.QuoteIdent(name))
	}
	return strings.Join(parts, separator)
}

// writing returns the statement that copies the rows from pg_temp.saved. existed has the keys of the objects that existed before
// the restore.
func (d definition) writing(existed map[string]bool) string {
	table := schema.QuoteTable(d.table)
	if d.Columns == nil {
		insert := "INSERT INTO " + table + " (" + each(d.Read, "%s", ", ") + ") OVERRIDING SYSTEM VALUE SELECT * FROM pg_temp.saved s WHERE NOT EXISTS (SELECT FROM " + table + " t"
		if d.Key != nil {
			insert += " WHERE " + sameRow(d.Key)
		}
		return insert + ")"
	}
	var set, needed []string
	for _, c := range d.columns() {
		name := []string{c.Name}
		if existed[c.Key()] {
			set, needed = append(set, each(name, "%[1]s = coalesce(t.%[1]s, s.%[1]s)", "")), append(needed, each(name, "num_nulls(t.%[1]s) > num_nulls(s.%[1]s)", ""))
		} else {
			set, needed = append(set, each(name, "%[1]s = s.%[1]s", "")), append(needed, each(name, "num_nonnulls(t.%[1]s, s.%[1]s) > 0", ""))
		}
	}
	key := d.Key
	if key == nil {
		key = slices.DeleteFunc(slices.Clone(d.Read), func(name string) bool { return slices.Contains(d.Columns, name) })
	}
	return "UPDATE " + table + " t SET " + strings.Join(set, ", ") + " FROM pg_temp.saved s WHERE " + sameRow(key) + " AND (" + strings.Join(needed, " OR ") + ")"
}

// sameRow compares keys as text, which works for every type and needs no operator from the search_path.
func sameRow(key []string) string {
	return "ROW(" + each(key, "t.%s", ", ") + ")::text = ROW(" + each(key, "s.%s", ", ") + ")::text"
}

// advanceSQL advances the sequence %[1]s to the first value in its series that is at least the maximum of column %[2]s in table
// %[3]s.
const advanceSQL = `SELECT setval(seqrelid, least(seqstart + ceil((most - seqstart) / seqincrement) * seqincrement, seqmax)::bigint)
FROM pg_sequence, LATERAL (SELECT max(t.%[2]s)::numeric FROM %[3]s t WHERE t.%[2]s <= seqmax) m(most)
WHERE seqrelid = to_regclass(%[1]s) AND seqincrement > 0 AND most >= coalesce(pg_sequence_last_value(seqrelid), seqstart)`

// advancing returns the statements that advance the recreated sequences past the restored values.
func (d definition) advancing() (sql []string) {
	stayed := map[catalog.ID]bool{}
	for _, o := range d.Needed.Was.Objects {
		stayed[o.ID] = true
	}
	for _, q := range d.Needed.Now.Objects {
		if q.Kind != catalog.Sequence || stayed[q.ID] {
			continue
		}
		for _, o := range d.Needed.Now.Objects {
			c := o.Within(catalog.Column)
			feeds := o == q || o.Kind == catalog.Default && slices.Contains(o.Needs, q.ID)
			if c != nil && feeds && slices.Contains([]string{"smallint", "integer", "bigint", "numeric"}, c.Facts[catalog.BareType]) {
				name := schema.QuoteIdent(q.Within(catalog.Schema).Name) + "." + schema.QuoteIdent(q.Name)
				sql = append(sql, fmt.Sprintf(advanceSQL, db.QuoteLiteral(name), schema.QuoteIdent(c.Name), schema.QuoteTable(c.Table())))
			}
		}
	}
	return sql
}

// defaulting returns the statements that give a NOT NULL column its default in the rows that were inserted after the drop.
func (d definition) defaulting(existed map[string]bool) (sql []string) {
	for _, c := range d.columns() {
		if name := schema.QuoteIdent(c.Name); d.Columns != nil && !existed[c.Key()] && c.Settings[catalog.NotNull] != "" {
			sql = append(sql, "UPDATE "+schema.QuoteTable(d.table)+" SET "+name+" = DEFAULT WHERE num_nulls("+name+") = 1")
		}
	}
	return sql
}
