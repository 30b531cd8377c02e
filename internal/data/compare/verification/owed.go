package verification

import (
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
)

// mostOwed limits the contested rows that are saved.
const mostOwed = 10_000

// OwedRow is a contested row that is still to be settled, although the log is not read again where it was written.
type OwedRow struct {
	Row
	// Crossed and Overwritten are as in a contest.
	Crossed     bool  `json:"crossed,omitempty"`
	Overwritten int64 `json:"overwritten,omitempty"`
}

// owed returns the rows that the next process has to know. Overwritten writes go first: no comparison would find them.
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

// inherit takes the rows that an earlier process has owed.
func (c *contests) inherit(all []OwedRow) {
	for _, o := range all {
		c.again(bykey.RowSet{Table: o.Table, KeyColumns: o.Columns}, o.Key, bykey.Wrote{Crossed: o.Crossed}, o.Overwritten)
	}
}
