package repoint

import (
	"strconv"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/schema"
)

// versionsOf returns what is saved before children of one table are written.
func versionsOf(children []child) (out []gate.Saved) {
	copies := copiesOf(children)
	for _, c := range children {
		s := c.saved(gate.Deleted)
		s.Copies = copies[s.Key.ID()]
		if !c.moves() {
			s.Fate, s.Stands = gate.Overwritten, schema.Digest(valuesOf(c.repointed, s.Compared))
		}
		out = append(out, s)
	}
	return out
}

// additionsOf records the new keys that children have got, so that an undo can remove them again. The saved values are those
// of the old version, which has to be restored first.
func additionsOf(children []child) (out []gate.Saved) {
	copies := copiesOf(children)
	for _, c := range children {
		s := c.saved(gate.Added)
		s.Copies, s.Stands = copies[s.Key.ID()], schema.Digest(valuesOf(c.repointed, s.Compared))
		s.Key = c.child.keyOf(c.repointed)
		if s.Copies > 0 {
			s.Stands = strconv.Itoa(s.Copies)
		}
		out = append(out, s)
	}
	return out
}

// copiesOf counts the equal rows of a table without a key.
func copiesOf(children []child) map[string]int {
	copies := map[string]int{}
	for _, c := range children {
		if c.child.key == nil {
			copies[c.child.keyOf(c.old).ID()]++
		}
	}
	return copies
}

func (c child) saved(fate gate.Fate) gate.Saved {
	t := c.child
	return gate.Saved{
		Table: t.Name, KeyColumns: t.keyColumns(), Key: t.keyOf(c.old), Fate: fate, Reason: string(conflict.OneThing),
		Author: c.by.Author, At: c.by.Time(), Columns: t.stored, Values: valuesOf(c.old, t.stored), Compared: t.stored,
	}
}
