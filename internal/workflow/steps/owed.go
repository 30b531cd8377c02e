package steps

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
	"healer/internal/data/rowsync"
	"healer/internal/data/rowsync/bykey"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// markUnsent marks, before rows are repaired or removed, that they have to be compared with the plan's node,
// because it is not sent what Healer writes. Laggards and sources all get the marks, because one of them may
// be lost as well.
func (r *Run) markUnsent(p planner.Plan) func(context.Context, bykey.RowSet) error {
	return func(ctx context.Context, set bykey.RowSet) error {
		return MarkUnsent(ctx, r.Engine, carriers(p), p.Node, set)
	}
}

// MarkUnsent marks on some nodes that the rows have to be compared with a lost one when it is back.
func MarkUnsent(ctx context.Context, e interface {
	OweRows(ctx context.Context, node, other, origin string, rows mark.Rows) error
}, on []string, lost string, set bykey.RowSet,
) error {
	rows := mark.Rows{Table: set.Table}
	if !set.Whole {
		rows.Columns = set.KeyColumns
		for _, k := range set.Keys {
			rows.Keys = append(rows.Keys, k)
		}
	}
	for _, node := range on {
		if err := e.OweRows(ctx, node, lost, lost, rows); err != nil {
			return err
		}
	}
	return nil
}

// carriers are the survivors that keep the marks of a recovery: its sources and laggards, or all if
// nothing is carried. One that is lost by now cannot be marked.
func carriers(p planner.Plan) (out []string) {
	for _, l := range p.Lanes {
		out = append(out, l.Source, l.Target)
	}
	out = slices.DeleteFunc(out, func(n string) bool { return !slices.Contains(p.Survivors, n) })
	if len(out) == 0 {
		out = slices.DeleteFunc(slices.Clone(p.Survivors), func(n string) bool { return n == p.Node })
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// oweTables marks on a node that the tables in which the gap of target has touched rows have to be
// compared with another, or all tables if it is not known which these are. A node that was away may have
// given such a row another key, which no survivor has seen: so it is the whole table.
func (r *Run) oweTables(ctx context.Context, target, node, other, origin string) error {
	if !r.replayed(target) {
		return r.Engine.Owe(ctx, node, other, origin)
	}
	r.mu.Lock()
	tables := slices.Clone(r.compared)
	r.mu.Unlock()
	for _, t := range tables {
		if err := r.Engine.OweRows(ctx, node, other, origin, mark.Rows{Table: t}); err != nil {
			return err
		}
	}
	return nil
}

// replayed reports whether this run knows which rows the gap of a laggard has touched.
func (r *Run) replayed(target string) bool {
	r.mu.Lock()
	l := r.lanes[target]
	r.mu.Unlock()
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.touched != nil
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

// owed are the tables that the marks ask to compare, each with the rows that they name. All is true if
// these are all tables: a mark does not say which, or names one that is not replicated under that name
// any more.
func owed(nodes []string, obs topology.Observation, specs []rowsync.Spec) (out []rowsync.Spec, all bool) {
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
			out = addRows(out, specs[at], rows)
		}
	}
	if out == nil && len(backlogs(nodes, obs)) == 0 {
		return specs, true
	}
	return out, false
}

// addRows adds rows of a table to those that are to be compared.
func addRows(to []rowsync.Spec, spec rowsync.Spec, rows mark.Rows) []rowsync.Spec {
	i := slices.IndexFunc(to, func(s rowsync.Spec) bool { return s.Name == spec.Name })
	if i < 0 {
		spec.KeyColumns, spec.Keys = rows.Columns, nil
		for _, k := range rows.Keys {
			spec.Keys = append(spec.Keys, k)
		}
		return append(to, spec)
	}
	have := &to[i]
	if have.Keys == nil || rows.Keys == nil || !slices.Equal(have.KeyColumns, rows.Columns) {
		have.KeyColumns, have.Keys = nil, nil // the whole table
		return to
	}
	known := make(map[string]bool, len(have.Keys))
	for _, k := range have.Keys {
		known[k.ID()] = true
	}
	for _, k := range rows.Keys {
		if id := keyset.Key(k).ID(); !known[id] {
			have.Keys, known[id] = append(have.Keys, k), true
		}
	}
	return to
}

// comparesAll reports whether all rows will be compared with a node that is taken back.
func (r *Run) comparesAll(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.everyRow || slices.ContainsFunc(r.obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Rows == "" })
	})
}
