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

// pending are the tables that the marks ask to compare, each with the rows that they name. All is true if
// these are all tables: a mark does not say which, or names one that is not replicated under that name
// any more.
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

// comparesAll reports whether all rows will be compared with a node that is taken back.
func (r *Run) comparesAll(node string) bool {
	return r.everyRow.Load() || slices.ContainsFunc(r.Observation().Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Rows == "" })
	})
}

// markOwnComparison marks a reader whose gap of the returned node could not be carried. The node
// sends those transactions now, but the others may have changed the rows already, and the reader
// has received these changes. Any reader is marked if the node may have applied transactions of
// others twice after a crash.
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
