package schemachange

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/config"
	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/sequences"
	"healer/topology"
)

// newSequences returns the sequences that the origin has created and that this work creates on the target.
func newSequences(l agreed.TargetWork) (out []*catalog.Object) {
	old, made, numbered := map[catalog.ID]bool{}, map[catalog.ID]bool{}, map[catalog.ID]bool{}
	for _, o := range l.Origin.Was.Objects {
		old[o.ID] = o.Kind == catalog.Sequence
	}
	for _, c := range at(l.Changes, ddl.Shape) {
		if c.To != nil {
			made[c.To.ID] = true
		}
	}
	for _, c := range at(l.Changes, ddl.Shape, ddl.Build) {
		if c.Op == ddl.Create && c.To.Kind == catalog.Table || addsIdentity(c) {
			numbered[c.To.ID] = true
		}
	}
	has := map[string]bool{}
	for _, o := range l.Target.Now.Objects {
		if o.Kind == catalog.Sequence {
			has[o.Key()] = true
		}
	}
	for _, o := range l.Origin.Now.Objects {
		if o.Kind != catalog.Sequence || old[o.ID] {
			continue
		}
		// An identity sequence has no change of its own, and the target may have an older one with the same name.
		if made[o.ID] || o.Has(catalog.OfIdentity) && (!has[o.Key()] || numbered[o.Parent] || numbered[o.Up.Parent]) {
			out = append(out, o)
		}
	}
	return out
}

// addsIdentity reports whether a change adds an identity to a column, and so creates its sequence.
func addsIdentity(c ddl.Change) bool {
	return c.Op == ddl.Alter && c.To != nil && c.To.Kind == catalog.Column && len(c.SQL) > 0 && strings.Contains(c.SQL[0], " AS IDENTITY")
}

func (r *Run) readShared(ctx context.Context, q *catalog.Object) (sequences.Shared, error) {
	return sequences.ReadShared(ctx, r.Servers[r.Work.Origin], topology.TableName{Schema: q.Within(catalog.Schema).Name, Name: q.Name}, len(r.Config.Nodes))
}

// reserve alters the origin's new sequences to leave values free for the other nodes, before those nodes get the sequences. If
// the origin is still filling columns from another node's change, that is finished first, because it must pass those values on.
func (r *Run) reserve(ctx context.Context, origin string) (executor.Result, error) {
	if err := r.fill(ctx, origin); err != nil {
		return executor.Result{}, err
	}
	if r.Config.Writers == config.WritersPrimary {
		return executor.Result{Evidence: "the sequences need no change"}, nil
	}
	done := map[catalog.ID]bool{}
	for _, l := range r.Work.Targets {
		for _, q := range newSequences(l) {
			if done[q.ID] {
				continue
			}
			done[q.ID] = true
			shared, err := r.readShared(ctx, q)
			if sql := shared.MakeRoom(); err == nil && sql != nil {
				err = r.runSeparately(ctx, origin, ddl.Change{Owner: q.Owner(), SQL: sql})
			}
			if err != nil {
				return executor.Result{}, err
			}
		}
	}
	return executor.Result{Evidence: fmt.Sprintf("%d new sequences", len(done))}, nil
}

// numbering returns the changes that give the node its own values in new sequences. If only the primary is written to, they copy
// the sequences' current values from the origin instead.
func (r *Run) numbering(ctx context.Context, node string, all []*catalog.Object) (out []ddl.Change, _ error) {
	names := slices.Sorted(slices.Values(r.Config.Names()))
	for _, q := range all {
		shared, err := r.readShared(ctx, q)
		if err != nil {
			return nil, err
		}
		sql := shared.Alike()
		if r.Config.Writers != config.WritersPrimary {
			sql = shared.Beside(slices.Index(names, node) - slices.Index(names, r.Work.Origin))
		}
		out = append(out, ddl.Change{Owner: q.Owner(), SQL: []string{sql}})
	}
	return out, nil
}

// buildNumbered runs a change of the stage Build. If it adds an identity, the sequence gets the node's own values before any
// client can use it.
func (r *Run) buildNumbered(ctx context.Context, l agreed.TargetWork, c ddl.Change) error {
	if addsIdentity(c) {
		own := slices.DeleteFunc(newSequences(l), func(q *catalog.Object) bool { return q.Parent != c.To.ID })
		numbering, err := r.numbering(ctx, l.Node, own)
		if err != nil {
			return err
		}
		for _, n := range numbering {
			c.SQL = slices.Concat(c.SQL, n.SQL)
		}
	}
	return r.runSeparately(ctx, l.Node, c)
}
