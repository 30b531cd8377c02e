package permit

import (
	"fmt"
	"slices"

	"healer/internal/codes"
	"healer/topology"
)

// Shape is a table's definition on a node, with what Healer has recorded on that server about unfinished changes to it.
type Shape struct {
	Node    string
	Columns []Column
	// Awaits lists the nodes with which a schema change has yet to synchronise the values of one of the table's columns.
	Awaits []string
}

// Column is a column's name and its type, without the type modifier.
type Column struct{ Name, Type string }

// changing returns a refusal if a repair would copy values between nodes on which they may mean different things. It applies
// only if Work.AtRest is true: a schema change waits for the other kinds of work, and afterwards checks what they have
// written.
func (r Request) changing() *topology.Fault {
	type first struct{ node, typ string }
	seen := map[string]first{}
	for _, s := range r.Shapes {
		if slices.ContainsFunc(s.Awaits, func(node string) bool { return slices.Contains(r.Among, node) }) {
			return r.changes(s.Node, "wait until the migration has finished, or run healer schema sync",
				"a migration has not finished synchronizing the values of a column on "+s.Node)
		}
		for _, c := range s.Columns {
			if other, has := seen[c.Name]; !has {
				seen[c.Name] = first{s.Node, c.Type}
			} else if other.typ != c.Type {
				return r.changes(s.Node, "finish the migration on all nodes: healer schema diff",
					fmt.Sprintf("its column %s is %s on %s and %s on %s", c.Name, other.typ, other.node, c.Type, s.Node))
			}
		}
	}
	return nil
}

func (r Request) changes(node, hint, why string) *topology.Fault {
	return codes.New(CodeChanging).On(node).Conflict().Remedy(hint).
		Errorf("table %s is not repaired while %s", r.Table, why)
}
