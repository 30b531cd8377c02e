// Package harm has the codes of the findings by which rows are wrong or are lost on their way although all links move, or by which
// no commit ends. Each makes a cluster critical.
package harm

import "slices"

// The codes, as in docs/troubleshooting.md.
const (
	ConstraintBroken = "constraint_broken"
	TableWithheld    = "table_withheld"
	CopyStuck        = "copy_stuck"
	SlotTaken        = "slot_taken"
	ChangesMissed    = "changes_missed"
	NoQuorum         = "no_quorum"
)

// Is reports whether a code is one of them.
func Is(code string) bool {
	return slices.Contains([]string{ConstraintBroken, TableWithheld, CopyStuck, SlotTaken, ChangesMissed, NoQuorum}, code)
}
