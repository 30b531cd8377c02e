package verification

import (
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
)

// mostOwed limits how many OwedRow values are saved.
const mostOwed = 10_000

// OwedRow is a row that several nodes write, and that still has to be compared. It is saved because the WAL that contains its
// writes will not be read again.
type OwedRow struct {
	Row
	// Crossed and Overwritten are as in a contest.
	Crossed     bool  `json:"crossed,omitempty"`
	Overwritten int64 `json:"overwritten,omitempty"`
}

// owed returns the rows to save for the next process. Overwritten writes come first, because no comparison would find them again.
func (c *contests) owed() (out []OwedRow) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, overwritten := range []bool{true, false} {
		for name, t := range c.tables {
			for id, row := range t.rows {
				if len(out) == mostOwed {
					return out
				}
				if row.owed() && overwritten == (row.overwritten != 0) {
					out = append(out, OwedRow{Row{name, t.columns, keyset.DecodeKey(id)}, row.crossed, row.overwritten})
				}
			}
		}
	}
	return out
}

// inherit adds the rows that an earlier process has saved.
func (c *contests) inherit(all []OwedRow) {
	for _, o := range all {
		c.again(bykey.RowSet{Table: o.Table, KeyColumns: o.Columns}, o.Key, bykey.Wrote{Crossed: o.Crossed}, o.Overwritten)
	}
}
