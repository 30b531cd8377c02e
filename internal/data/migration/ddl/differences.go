package ddl

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
)

// Difference is an object that some nodes lack, or that is not the same on all.
type Difference struct {
	// Object is the version on the first node that has the object. On has each node's version.
	Object *catalog.Object
	On     map[string]*catalog.Object
	// Groups are the sets of nodes that have the same version. Missing are the nodes that have the object's parent but not the
	// object.
	Groups  [][]string
	Missing []string
	// Aspects are the settings in which the groups differ, preceded by Definition if their definitions differ.
	Aspects []catalog.Setting
}

// Definition is the aspect for a difference in the definition itself, as opposed to a setting.
const Definition catalog.Setting = "definition"

// Differences compares the schemas of several nodes by name. The children of a missing object are not listed.
func Differences(schemas map[string]*catalog.Snapshot) (out []Difference) {
	type entry struct {
		up *entry
		on []*catalog.Object
	}
	nodes := slices.Sorted(maps.Keys(schemas))
	named, old := map[label[*entry]]*entry{}, map[bool]bool{}
	var all []*entry
	for i, node := range nodes {
		old[schemas[node].Major < 16] = true
		entries := make(map[*catalog.Object]*entry, len(schemas[node].Objects))
		for _, o := range usable(schemas[node]) {
			l := labelOf(entries[o.Up], o)
			e := named[l]
			if e == nil {
				e = &entry{up: l.parent, on: make([]*catalog.Object, len(nodes))}
				named[l], all = e, append(all, e)
			}
			entries[o], e.on[i] = e, o
		}
	}
	for _, e := range all {
		if !slices.Contains(e.on, nil) && !slices.ContainsFunc(e.on[1:], func(o *catalog.Object) bool { return len(aspects(e.on[0], o, len(old) > 1)) > 0 }) {
			continue
		}
		d := Difference{On: map[string]*catalog.Object{}}
		for i, node := range nodes {
			if e.on[i] != nil {
				d.add(node, e.on[i], len(old) > 1)
			} else if e.up == nil || e.up.on[i] != nil {
				d.Missing = append(d.Missing, node)
			}
		}
		if len(d.Groups) > 1 || len(d.Missing) > 0 {
			out = append(out, d)
		}
	}
	return out
}

// Matters reports whether a difference affects the status, because it can change what the nodes accept or return. Differences in
// owners, grants, comments, tuning, unused extensions and objects of kind catalog.Other are only shown by doctor.
func (d *Difference) Matters() bool {
	return !isMinorKind(d.Object) && (len(d.Missing) > 0 || slices.ContainsFunc(d.Aspects, isMajor))
}

// Matters reports whether omitting the change would leave a Difference that matters.
func (c Change) Matters() bool { return matters(c.From, c.To) }

// matters is Matters for two versions of an object, of which one may be nil.
func matters(a, b *catalog.Object) bool {
	if isMinorKind(cmp.Or(a, b)) {
		return false
	}
	return a == nil || b == nil || a.Key() != b.Key() || slices.ContainsFunc(aspects(a, b, false), isMajor)
}

func isMinorKind(o *catalog.Object) bool {
	if o != nil && o.Facts[catalog.Variety] == "f" && o.Has(catalog.Inherited) { // it follows from its parent's, and pg_dump keeps no name of it
		return true
	}
	return o != nil && slices.Contains([]catalog.Kind{catalog.Schema, catalog.Extension, catalog.Statistics, catalog.Other}, o.Kind)
}

func isMajor(aspect catalog.Setting) bool {
	return !slices.Contains([]catalog.Setting{
		catalog.Owner, catalog.Grants, catalog.Renounced, catalog.Comment,
		catalog.Options, catalog.StatisticsTarget, catalog.Storage, catalog.Compression, catalog.Clustered,
	}, aspect)
}

func (d *Difference) add(node string, o *catalog.Object, oldViews bool) {
	d.On[node] = o
	if d.Object == nil {
		d.Object = o
	}
	for i, group := range d.Groups {
		differing := aspects(d.On[group[0]], o, oldViews)
		if len(differing) == 0 {
			d.Groups[i] = append(group, node)
			return
		}
		d.Aspects = append(d.Aspects, slices.DeleteFunc(differing, func(s catalog.Setting) bool { return slices.Contains(d.Aspects, s) })...)
	}
	d.Groups = append(d.Groups, []string{node})
}

func aspects(a, b *catalog.Object, oldViews bool) (out []catalog.Setting) {
	if !sameWords(a, b, oldViews) {
		out = append(out, Definition)
	}
	if !maps.Equal(a.Settings, b.Settings) {
		out = append(out, slices.DeleteFunc(settingsOf(a, b), func(s catalog.Setting) bool { return sameSetting(s, a.Settings[s], b.Settings[s]) })...)
	}
	return out
}
