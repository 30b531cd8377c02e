package apply

import (
	"strings"

	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
)

// A table without a key may have several equal rows, and it does not matter which of them
// is changed. F's UPDATE or DELETE changes one row that is equal to the old row in all
// columns, as in PostgreSQL's apply worker. No last update wins here: after another
// node's change it is a different row.

// wholeRow renders the condition for one row that is equal to the old one. It compares
// texts, as they are sent: that distinguishes NULL from the empty string, works for every
// type, and different values have different texts. The equalities before it allow the use
// of an index.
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
