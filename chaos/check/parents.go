package check

import (
	"fmt"
	"slices"
	"strings"

	"healer/chaos/history"
)

// parents: each line has its purchase, and it is the one to which its client added it.
func parents(f *facts) (found []string) {
	m := f.model()
	for _, s := range f.Servers {
		has := map[string]string{}
		for _, p := range s.Tables["purchase"] {
			has[history.Serial(p.Key)] = p.Key
		}
		for _, l := range s.Tables["line"] {
			switch p, ok := has[history.Serial(l.Parent)]; {
			case p == l.Parent, f.neverArrived(s.Node, l), f.unmerged(m, l):
			case !ok:
				found = append(found, fmt.Sprintf("line %s on %s is an orphan: purchase %s is gone", l.Key, s.Node, l.Parent))
			default:
				found = append(found, fmt.Sprintf("line %s on %s was added to purchase %s, and now belongs to %s", l.Key, s.Node, l.Parent, p))
			}
		}
	}
	return found
}

// Replication does not check foreign keys, so PostgreSQL alone leaves orphans too. The clients avoid
// those of a sound mesh: none adds a line to a purchase that another node may delete. The two kinds
// below come from faults, and Healer has nothing to mend them with.

// neverArrived reports whether a line has reached a node and its purchase could not: the purchase was
// lost with all nodes that had it, or its recovery was rightly refused.
func (f *facts) neverArrived(node string, line history.Row) bool {
	_, born, _ := strings.Cut(line.Parent, "@")
	bought, known := f.byID[born]
	if _, arrived := f.journals[node][born]; arrived || !known {
		return false
	}
	// The node that wrote the line had the purchase then.
	writer := originOf(line.Transaction)
	return f.excused(bought.Node) || !f.counts(bought) && (f.lost(writer) || f.rewound(writer))
}

// unmerged reports whether a line's purchase was deleted or its number reused by a node that came back
// in an older state, before it was fenced off for good. Only a readmission merges such histories.
func (f *facts) unmerged(m model, line history.Row) bool {
	return slices.ContainsFunc(m.families[history.Serial(line.Parent)], func(w write) bool {
		return f.anew(w.transaction) && f.lost(w.transaction.Node)
	})
}
