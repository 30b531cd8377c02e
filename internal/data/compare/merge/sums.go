package merge

import (
	"context"
	"slices"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
)

// withSums returns the tables with delta-apply columns.
func (m *Reconciliation) withSums() []rowsync.Spec {
	return slices.DeleteFunc(slices.Clone(m.Tables), func(s rowsync.Spec) bool {
		t := m.catalog.tables[s.Name]
		return len(t.Deltas()) == 0 || len(s.Omits) > 0
	})
}

// correctSums adds to the delta-apply columns what each side has missed of the other. A scan does not find a row to
// which both have added the same amount, so the rows that the node has written are named.
func (m *Reconciliation) correctSums(ctx context.Context) error {
	specs := m.withSums()
	if len(specs) == 0 {
		return nil
	}
	self, _ := m.seen.Node(m.Node)
	n := m.Repair.Node(self, nil)
	var own rowsByTable
	node := evidence.Node{Name: m.Node, Authors: n.Authors, History: n.History}
	if err := node.OwnSums(ctx, moment(m.ledger.wrote), own.add); err != nil {
		return err
	}
	if err := m.write(ctx, own.choose(specs, nil), true); err != nil {
		return err
	}
	return m.write(ctx, specs, true)
}
