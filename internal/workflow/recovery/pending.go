package recovery

import (
	"context"
	"slices"

	"healer/internal/sql/keyset"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// markComparisons records on the servers, in marks, that comparisons are pending with the nodes that were down while the gap's
// rows were compared. It runs before the gap counts as closed. Such a node may have changed rows that a laggard did not have yet,
// so the laggard skipped the changes, and no WAL has them any more. Both laggard and source get the mark, in case one of them is
// lost too.
//
// A survivor from which the others do not replicate at present also gets a pending comparison, because some of its rows were left
// out. For the lost node, see step.MarkUnsent.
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

// away returns the target's providers that took no part in the recovery, other than the lost node.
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

// markTables records on node that the tables touched by target's gap must be compared with other, or all tables if the touched
// ones are unknown. Whole tables are marked, because the absent node may have changed a row's key without any survivor seeing it.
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
