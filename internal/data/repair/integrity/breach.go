package integrity

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/topology"
)

// Breach describes a violated constraint on one node, with the rows that violate it.
type Breach struct {
	Table      topology.TableName `json:"table"`
	Constraint string             `json:"constraint"`
	Kind       Kind               `json:"kind"`
	// Parent is the table that a foreign key references.
	Parent topology.TableName `json:"parent,omitzero"`
	// Columns holds the column names for Offender.Values, and KeyColumns those for Offender.Key.
	Columns    []string   `json:"columns"`
	KeyColumns []string   `json:"key_columns,omitempty"`
	Rows       []Offender `json:"rows"`
	// More is set if there are further rows.
	More bool `json:"more,omitempty"`
}

// Breach returns a Breach of the constraint that lists at most most of the rows, each once.
func (c *Constraint) Breach(rows []Offender, most int) Breach {
	rows = slices.CompactFunc(slices.SortedFunc(slices.Values(rows), Offender.compare), func(a, b Offender) bool { return a.compare(b) == 0 })
	return Breach{
		Table: c.Table.Name, Constraint: c.Name, Kind: c.kind, Parent: c.foreign.Parent.Name, Columns: c.columns, KeyColumns: schema.KeyNames(c.key()),
		Rows: rows[:min(len(rows), most)], More: len(rows) > most,
	}
}

// Of reports whether b is a breach of the constraint c.
func (b Breach) Of(c *Constraint) bool { return b.Table == c.Table.Name && b.Constraint == c.Name }

// Problem says what is wrong with the rows.
func (b Breach) Problem() string {
	how := map[Kind]string{
		ForeignKey: "have no parent in " + b.Parent.String(), Unique: "have the same values as other rows", Exclusion: "conflict with other rows",
	}
	return fmt.Sprintf("rows of %s %s, which violates %s %s", b.Table, how[b.Kind], b.Kind, b.Constraint)
}

// Remedy says how to fix the rows. It leaves the choice to the operator, because nothing shows which of two writes was the
// wrong one.
func (b Breach) Remedy() string {
	if b.Kind == ForeignKey {
		return "on one node, insert the missing rows of " + b.Parent.String() + " again, or delete or update the rows that reference them"
	}
	return "on one node, change or delete the rows that are wrong"
}

// Name describes one of the rows, as in "(id)=(7) with (user_id)=(3)".
func (b Breach) Name(o Offender) string {
	pair := func(names []string, values string) string {
		if len(values) > shownBytes {
			values = values[:shownBytes] + "..."
		}
		return "(" + strings.Join(names, ", ") + ")=(" + strings.ToValidUTF8(values, "") + ")"
	}
	if len(o.Key) == 0 {
		return pair(b.Columns, o.Values)
	}
	return pair(b.KeyColumns, strings.Join(o.Key, ", ")) + " with " + pair(b.Columns, o.Values)
}
