package recovery

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// markComparisons marks, before a gap counts as closed, the nodes with which its rows could not be
// compared because they are away. Such a node may have changed rows that a laggard lacked and
// therefore skipped, and no log has these changes any more. Laggard and source both get the mark,
// because one of them may be lost as well.
//
// A survivor that is fenced off itself gets one because the comparison left out some of its rows. For
// the lost node see step.MarkUnsent.
func (r *Run) markComparisons(ctx context.Context, p planner.Plan, target string) error {
	lane, _ := p.Lane(target)
	if keys := r.touched(target); keys != nil && keys.Len() == 0 {
		return nil
	}
	for _, other := range append(r.away(p, target), r.FencedOff(p.Survivors)...) {
		for _, node := range []string{target, lane.Source} {
			if node == "" || node == other {
				continue
			}
			if err := r.markTables(ctx, target, node, other, p.Node); err != nil {
				return err
			}
		}
	}
	return nil
}

// touched returns the keys that the gap of a laggard has touched; nil if this run has not replayed it.
func (r *Run) touched(target string) *keyset.Touched {
	r.mu.Lock()
	l := r.laggards[target]
	r.mu.Unlock()
	if l == nil {
		return nil
	}
	return l.Touched()
}

// away are the nodes that the target reads from and that took no part, without the lost one.
func (r *Run) away(p planner.Plan, target string) (out []string) {
	obs := r.Observation()
	t, _ := obs.Node(target)
	for _, n := range obs.Nodes {
		_, reads := t.From(n.Name)
		if reads && n.Name != p.Node && !n.InRecovery && !slices.Contains(p.Survivors, n.Name) {
			out = append(out, n.Name)
		}
	}
	return out
}

// markTables marks on a node that the tables in which the gap of target has touched rows have to be
// compared with another, or all tables if it is not known which these are. A node that was away may have
// given such a row another key, which no survivor has seen: so it is the whole table.
func (r *Run) markTables(ctx context.Context, target, node, other, origin string) error {
	if r.touched(target) == nil {
		return r.engine.Owe(ctx, node, other, origin)
	}
	r.mu.Lock()
	tables := slices.Clone(r.compared)
	r.mu.Unlock()
	for _, t := range tables {
		if err := r.engine.OweRows(ctx, node, other, origin, mark.Rows{Table: t}); err != nil {
			return err
		}
	}
	return nil
}

// noteCompared remembers the tables of rows that are compared on the survivors.
func (r *Run) noteCompared(touched []*keyset.Touched) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range touched {
		r.compared = append(r.compared, t.Names()...)
	}
	slices.SortFunc(r.compared, topology.TableName.Compare)
	r.compared = slices.Compact(r.compared)
}
