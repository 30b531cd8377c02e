package verify

import (
	"cmp"
	"slices"
	"strings"

	"healer/internal/data/compare/rowsync"
	"healer/postgres/engine"
)

// nameLeftOut says of each table which nodes it was compared without. The publications may leave a node out on
// purpose. But the comparison is incomplete if that node lacks a subscription, or if the operator has chosen the
// nodes and nothing at all was read on that one.
func (d *document) nameLeftOut(links []engine.Pair, chosen bool) {
	for _, node := range d.Nodes {
		read := slices.ContainsFunc(d.Tables, func(t rowsync.Table) bool { return !slices.Contains(t.LeftOut, node) })
		for i := range d.Tables {
			t := &d.Tables[i]
			if !slices.Contains(t.LeftOut, node) {
				continue
			}
			why := node + " neither sends nor receives this table"
			t.Notes = append(t.Notes, why)
			if provider := d.unsubscribed(node, *t, links); provider != "" {
				d.incomplete(t, why+", and has no subscription to "+provider+": see healer status")
			} else if chosen && !read {
				d.incomplete(t, why+"; to compare only the other nodes, name them in --between")
			}
		}
	}
}

// unsubscribed returns a node with the table that node does not subscribe to, or "".
func (d document) unsubscribed(node string, t rowsync.Table, links []engine.Pair) string {
	for _, provider := range d.Nodes {
		if !slices.Contains(t.LeftOut, provider) && !slices.Contains(links, engine.Pair{From: provider, To: node}) {
			return provider
		}
	}
	return ""
}

func (d *document) incomplete(t *rowsync.Table, problem string) {
	t.Problem = cmp.Or(t.Problem, problem)
	if d.Result == rowsync.Equal {
		d.Result = rowsync.Incomplete
	}
}

// butLeftOut qualifies the verdict EQUAL, which is all that many people read.
func (d document) butLeftOut() string {
	var nodes []string
	for _, t := range d.Tables {
		nodes = append(nodes, t.LeftOut...)
	}
	if len(nodes) == 0 || d.Result != rowsync.Equal {
		return ""
	}
	slices.Sort(nodes)
	return " (some tables are not replicated to " + strings.Join(slices.Compact(nodes), " or ") + ")"
}
