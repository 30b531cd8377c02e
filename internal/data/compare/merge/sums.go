package merge

import (
	"context"
	"maps"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
	"healer/topology"
)

// withSums returns the tables with delta-apply columns.
func (m *Reconciliation) withSums() []rowsync.Spec {
	return slices.DeleteFunc(slices.Clone(m.Tables), func(s rowsync.Spec) bool {
		t := m.catalog.tables[s.Name]
		return len(t.Deltas()) == 0 || len(s.Omits) > 0
	})
}

// CheckSums is a dry run of Survey that fails if a delta-apply column is undecided.
func (m *Reconciliation) CheckSums(ctx context.Context, seen topology.Observation) error {
	if err := m.begin(ctx, seen); err != nil {
		return err
	}
	if _, err := m.survey(ctx, m.withSums()); err != nil {
		return err
	}
	maps.DeleteFunc(m.rows, func(_ rowID, r *row) bool { return r.reason != conflict.SumUnknown })
	return m.undecided()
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
