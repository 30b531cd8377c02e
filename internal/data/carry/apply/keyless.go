package apply

import (
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
)

// A table without a key may have several identical rows, and it does not matter which of them is changed. As in PostgreSQL's
// apply worker, an UPDATE or DELETE changes one row that equals the old row in all columns. Last update wins does not apply: a
// row that another node has changed is simply a different row.

// wholeRow renders the condition that selects one row equal to the old row. It compares the rows as text, as they are sent:
// that works for every type, distinguishes NULL from the empty string, and never confuses different values. The per-column
// equalities in front of that allow an index to be used.
func (c *Change) wholeRow(s *Statement) string {
	conds := make([]string, 0, len(c.Table.Key)+1)
	mine, theirs := make([]string, len(c.Table.Key)), make([]string, len(c.Table.Key))
	for i, k := range c.Table.Key {
		at := c.Table.KeyAt[i]
		col, p := "m."+schema.QuoteIdent(k.Name), s.param(true, at)+"::"+k.Type
		mine[i], theirs[i] = col, p
		switch {
		case c.Old[at].Kind == wal.DatumNull:
			conds = append(conds, col+" IS NULL")
		case k.EqualityOperator != "":
			conds = append(conds, col+" "+k.EqualityOperator+" "+p)
		}
	}
	conds = append(conds, "ROW("+strings.Join(mine, ", ")+")::text = (SELECT ROW("+strings.Join(theirs, ", ")+")::text)")
	// In a partitioned table a ctid is unique only within a partition.
	row, at := "m.ctid", "t.ctid"
	if c.Table.Tab.Partitioned {
		row, at = "m.tableoid, m.ctid", "(t.tableoid, t.ctid)"
	}
	return at + " = (SELECT " + row + " FROM " + c.Table.Tab.Only() + " AS m WHERE " + strings.Join(conds, " AND ") + " LIMIT 1)"
}
