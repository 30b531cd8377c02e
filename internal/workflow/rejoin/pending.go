package rejoin

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// pending returns the tables and rows that the marks (the servers' records of pending comparisons) require to be compared. all is
// true if that means all tables, because a mark names no table, or names one that is no longer replicated under that name.
func pending(nodes []string, obs topology.Observation, specs []rowsync.Spec) (out []rowsync.Spec, all bool) {
	for _, n := range obs.Nodes {
		for _, o := range n.Owed {
			if _, inLog := o.Backlog(); inLog || !slices.Contains(nodes, o.Node) {
				continue
			}
			rows, known := mark.RowsOf(o)
			at := slices.IndexFunc(specs, func(s rowsync.Spec) bool { return s.Name == rows.Table })
			if !known || at < 0 {
				return specs, true
			}
			out = step.AddRows(out, specs[at], rows)
		}
	}
	if out == nil && len(backlogs(nodes, obs)) == 0 {
		return specs, true
	}
	return out, false
}

// comparesAll reports whether all rows will be compared with the rejoining node.
func (r *Run) comparesAll(node string) bool {
	return r.everyRow.Load() || slices.ContainsFunc(r.Observation().Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Rows == "" })
	})
}

// markOwnComparison records a pending full comparison with the returned node on a reader whose gap could not be replayed. The
// node will now send those transactions itself, but the reader may already have received later changes to the same rows from
// other nodes. Every reader is marked if the node may have applied transactions twice after a crash.
func (r *Run) markOwnComparison(ctx context.Context, p planner.Plan, reader topology.NodeState) error {
	repeats, err := r.engine.Repeats(ctx, p.Node)
	if err != nil {
		return err
	}
	sub, reads := reader.From(p.Node)
	if !reads || sub.Progress >= p.Watermark && !repeats {
		return nil
	}
	if err := r.engine.Owe(ctx, reader.Name, p.Node, p.Node); err != nil {
		return err
	}
	r.everyRow.Store(true)
	return nil
}
