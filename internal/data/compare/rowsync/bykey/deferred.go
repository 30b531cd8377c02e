package bykey

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/repair/gate"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Two nodes may each have a different row with the same unique value (a duplicate). While its resolution is postponed, each node
// keeps its own row, and the rows that reference either of the two by a foreign key are still replicated. A comparison then finds
// each of the two rows missing on some node, and must not repair that.

// deferred returns the postponed duplicates of all tables.
func (v *Verifier) deferred(ctx context.Context, nodes []string) ([]topology.Duplicate, error) {
	if docket, is := v.gate.(gate.Docket); is {
		return docket.Deferred(ctx, nodes)
	}
	return nil, nil
}

// amongDeferred returns an explanatory error for each of the rows that belongs to a postponed duplicate.
func (v *Verifier) amongDeferred(ctx context.Context, t *Compared, rows []*Suspect) (map[*Suspect]error, error) {
	if t.Whole || len(rows) == 0 {
		return nil, nil //nolint:nilnil // none waits
	}
	all, err := v.deferred(ctx, t.Names)
	key, waiting := t.On[0].Key, map[string]topology.Duplicate{}
	for _, d := range all {
		if order := keyset.Permutation(schema.KeyNames(key), d.Columns); order != nil && d.Table == t.Name {
			for _, row := range d.Keys {
				waiting[schema.Spelling(key, inOrder(row, order)).ID()] = d
			}
		}
	}
	out := map[*Suspect]error{}
	for _, s := range rows {
		if d, waits := waiting[schema.Spelling(key, s.Key).ID()]; waits {
			out[s] = fmt.Errorf("%s; that unique violation has to be resolved first, which healer link heal does (try it with --dry-run)", d)
		}
	}
	return out, err
}

func inOrder(values []string, order []int) keyset.Key {
	out := make(keyset.Key, len(order))
	for i, at := range order {
		out[i] = values[at]
	}
	return out
}

// withoutDeferred closes the suspects that belong to postponed duplicates, and returns the others. If the gate wants postponed
// duplicates listed, they are returned too, with their problem set.
func (v *Verifier) withoutDeferred(ctx context.Context, t *Compared, all []*Suspect) ([]*Suspect, error) {
	differing := slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.agreed() || !s.missing() && s.barriers < s.barriersNeeded() })
	waiting, err := v.amongDeferred(ctx, t, differing)
	if len(waiting) == 0 {
		return all, err
	}
	docket, _ := v.gate.(gate.Docket)
	for s, why := range waiting {
		if docket.ShowsDeferred() {
			s.problem = why
		} else {
			s.closed, s.divergent, s.problem = true, false, nil
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(s *Suspect) bool { return s.closed && waiting[s] != nil }), err
}

// excuseDeferred allows rejected rows to lack a parent that is a postponed duplicate, as they would if replication had
// delivered them.
func (v *Verifier) excuseDeferred(ctx context.Context, refused []refusal) error {
	at := slices.IndexFunc(refused, refusal.violates)
	if at < 0 {
		return nil
	}
	all, err := v.deferred(ctx, refused[at].Table.Names)
	for i, f := range refused {
		for _, k := range f.replica().guard.Outgoing {
			parent := make([]string, len(k.ChildColumns))
			for j, name := range k.ChildColumns {
				parent[j] = string(f.effect.New[name])
			}
			if slices.ContainsFunc(all, func(d topology.Duplicate) bool { return isDeferredParent(d, k, parent) }) {
				refused[i].effect.Orphan = append(refused[i].effect.Orphan, k.Name)
			}
		}
	}
	return err
}

// isDeferredParent reports whether the values of a foreign key reference one of the two rows of a duplicate.
func isDeferredParent(d topology.Duplicate, k schema.ForeignKey, values []string) bool {
	order := keyset.Permutation(d.Columns, k.ParentColumns)
	if order == nil || d.Table != k.Parent.Name && !k.Parent.Partitioned {
		return false
	}
	key := inOrder(values, order)
	return slices.Equal(key, d.Keys[0]) || slices.Equal(key, d.Keys[1])
}
