package apply

import (
	"bytes"
	"slices"
	"strings"

	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
)

// renumbers reports whether an UPDATE changes a GENERATED ALWAYS identity column of the key, as SET id = DEFAULT does.
func (c *Change) renumbers() bool {
	return c.Kind == wal.MsgUpdate && c.Moved && slices.ContainsFunc(c.Table.KeyAt, func(at int) bool {
		return c.Table.Columns[at].GeneratedAlways && !bytes.Equal(c.New[at].Text, c.Old[at].Text)
	})
}

// renumber deletes the row and inserts it again, because only an INSERT can give such a column a value.
func (c *Change) renumber(r Rule) *Statement {
	s := &Statement{}
	var names, values []string
	for _, name := range c.Table.Tab.Stored() {
		value := "gone." + schema.QuoteIdent(name)
		if i := slices.IndexFunc(c.Table.Columns, func(sent schema.Column) bool { return sent.Name == name }); i >= 0 && c.writes(i) {
			value = s.param(false, i)
		}
		names, values = append(names, schema.QuoteIdent(name)), append(values, value)
	}
	where := c.where(s)
	if !c.Table.Whole {
		where = append(where, s.over(c.Kind, r))
	}
	s.sql = "WITH gone AS (DELETE FROM " + c.Table.Tab.Only() + " AS t WHERE " + strings.Join(where, " AND ") + " RETURNING t.*) INSERT INTO " +
		c.Table.Tab.SQL() + " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " + strings.Join(values, ", ") + " FROM gone"
	return s
}
