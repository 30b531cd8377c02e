package ddl

import (
	"slices"

	"healer/internal/data/migration/catalog"
)

// Excerpt returns a Side on which the roots, and the dropped (gone) objects that they depend on, appear as newly created. Apart
// from these it only contains the objects that they refer to. Used as the origin of a Plan, it recreates them on any node.
func Excerpt(s *catalog.Snapshot, roots []*catalog.Object, gone func(*catalog.Object) bool) Side {
	objects, children := map[catalog.ID]*catalog.Object{}, map[catalog.ID][]*catalog.Object{}
	for _, o := range s.Objects {
		objects[o.ID], children[o.Parent] = o, append(children[o.Parent], o)
	}
	taken := map[*catalog.Object]bool{nil: true}
	var take func(*catalog.Object)
	take = func(o *catalog.Object) {
		if taken[o] {
			return
		}
		taken[o] = true
		take(o.Up)
		if !gone(o) {
			return
		}
		for _, id := range o.Needs {
			take(objects[id])
		}
		for _, c := range children[o.ID] {
			if o.Kind != catalog.Schema {
				take(c)
			}
		}
	}
	for _, o := range roots {
		take(o)
	}
	all := slices.DeleteFunc(slices.Clone(s.Objects), func(o *catalog.Object) bool { return !taken[o] })
	return Side{Now: s.With(all), Was: s.With(slices.DeleteFunc(all, gone))}
}

// Foresee returns the schema that a node would have after the excerpt's missing objects were created.
func Foresee(now *catalog.Snapshot, excerpt Side) *catalog.Snapshot {
	has := make(map[string]catalog.ID, len(now.Objects))
	for _, o := range now.Objects {
		has[o.Key()] = o.ID
	}
	ids := map[catalog.ID]catalog.ID{}
	var made []*catalog.Object
	for _, o := range excerpt.Now.Objects {
		id, there := has[o.Key()]
		if !there {
			id, made = catalog.ID{OID: uint32(len(now.Objects) + len(made) + 1)}, append(made, o) //nolint:gosec // of no catalog, so that no object has it
		}
		ids[o.ID] = id
	}
	for i, o := range made {
		c := *o
		c.ID, c.Parent, c.Needs = ids[o.ID], ids[o.Parent], nil
		for _, id := range o.Needs {
			c.Needs = append(c.Needs, ids[id])
		}
		made[i] = &c
	}
	return now.With(slices.Concat(now.Objects, made))
}
