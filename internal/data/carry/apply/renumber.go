package apply

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
)

// renumbers reports whether an UPDATE changes a GENERATED ALWAYS identity column of the key, as SET id = DEFAULT does.
func (c *Change) renumbers() bool {
	return c.Kind == wal.MsgUpdate && c.Moved && slices.ContainsFunc(c.Table.KeyAt, func(at int) bool {
		return c.Table.Columns[at].GeneratedAlways && !bytes.Equal(c.New[at].Text, c.Old[at].Text)
	})
}

// orRenumber completes the UPDATE of a row whose GENERATED ALWAYS identity columns may have changed. Only an INSERT can give such a column
// a value, so then the row is deleted and inserted again. values has an expression for each column that the change writes. The result is
// a WITH clause, whose query "done" has a row if the change took effect.
func (c *Change) orRenumber(update, where string, values map[string]string) string {
	var names, row, same []string
	for _, col := range c.Table.Columns {
		if value, written := values[col.Name]; written && col.GeneratedAlways {
			same = append(same, "t."+schema.QuoteIdent(col.Name)+" IS NOT DISTINCT FROM "+value)
		}
	}
	for _, name := range c.Table.Tab.Stored() {
		names = append(names, schema.QuoteIdent(name))
		row = append(row, cmp.Or(values[name], "t."+schema.QuoteIdent(name)))
	}
	kept := "SELECT WHERE false"
	if update != "" {
		unchanged := "(" + strings.Join(same, " AND ") + ")"
		kept = update + " WHERE " + where + " AND " + unchanged + " RETURNING 1"
		where += " AND NOT " + unchanged
	}
	return "WITH kept AS (" + kept + "), gone AS (DELETE FROM " + c.Table.Tab.Only() + " AS t WHERE " + where + " RETURNING t.*), " +
		"added AS (INSERT INTO " + c.Table.Tab.SQL() + " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " +
		strings.Join(row, ", ") + " FROM gone AS t RETURNING 1), done AS (SELECT FROM kept UNION ALL SELECT FROM added)"
}
