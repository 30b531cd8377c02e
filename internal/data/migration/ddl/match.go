package ddl

import (
	"cmp"
	"slices"

	"healer/internal/data/migration/catalog"
)

// match is one object in four snapshots. was and want are the origin's base and current version; had and have are the target's
// base and current version. Any of them may be nil.
type match struct {
	was, want, had, have *catalog.Object

	action action
	// settings are the settings to alter. moved is set if the object gets another name or schema.
	settings []catalog.Setting
	moved    bool
	// problem says why the object is left to an operator.
	problem  string
	conflict bool
	// waitsForOrigin is set if the target has nothing to do although the nodes do not agree yet.
	waitsForOrigin bool

	// up, name and owner track the object's parent, name and owner on the target as the statements are generated.
	up          *match
	name, owner string
	renamed     bool
	// stage is the stage in which the object reaches its wanted state.
	stage Stage
	// decided and visited are set by the traversals that handle parents and prerequisites first.
	decided, visited bool
}

func (m *match) object() *catalog.Object { return cmp.Or(m.want, m.have, m.was, m.had) }

func (m *match) is(kinds ...catalog.Kind) bool { return slices.Contains(kinds, m.object().Kind) }

// history maps each object in a node's base to its current version.
type history struct {
	// byName is set if the IDs in the two snapshots are unrelated, so that objects must be matched by name.
	byName bool
	next   map[catalog.ID]*catalog.Object
}

// label is the name of an object within its parent. It can be compared between servers.
type label[P comparable] struct {
	parent     P
	kind       catalog.Kind
	name, args string
}

func labelOf[P comparable](parent P, o *catalog.Object) label[P] {
	if o.Has(catalog.OfIdentity) {
		return label[P]{parent: parent, kind: o.Kind} // a column has only one identity sequence, whatever its name
	}
	return label[P]{parent, o.Kind, o.Name, o.Args}
}

// holdsData reports whether dropping and recreating the object yields a different object, because it has rows or a value, or
// columns use it as their type.
func holdsData(o *catalog.Object) bool {
	switch o.Kind {
	case catalog.Table, catalog.Column, catalog.Enum, catalog.Domain, catalog.Composite, catalog.Collation:
		return true
	}
	return o.Kind == catalog.Sequence && !o.Has(catalog.OfIdentity)
}

func isInvalidIndex(o *catalog.Object) bool {
	return o != nil && o.Kind == catalog.Index && o.Settings[catalog.NotValid] != ""
}

// usable returns the objects without the indexes whose build has not finished. Those count as absent.
func usable(s *catalog.Snapshot) []*catalog.Object {
	return slices.DeleteFunc(slices.Clone(s.Objects), func(o *catalog.Object) bool { return isInvalidIndex(o) || isInvalidIndex(o.Up) })
}

// traceObjects matches old objects with current ones by ID, or by name if they were recreated and hold no data.
func traceObjects(was, now []*catalog.Object, byName bool) history {
	h := history{byName: byName, next: make(map[catalog.ID]*catalog.Object, len(was))}
	fresh := make(map[catalog.ID]*catalog.Object, len(now))
	for _, o := range now {
		fresh[o.ID] = o
	}
	for _, o := range was {
		if n := fresh[o.ID]; n != nil && n.Kind == o.Kind && !byName {
			h.next[o.ID] = n
			delete(fresh, o.ID)
		}
	}
	named := map[label[catalog.ID]]*catalog.Object{}
	for _, o := range fresh {
		named[labelOf(o.Parent, o)] = o
	}
	for _, o := range was {
		if h.next[o.ID] != nil {
			continue
		}
		var parent catalog.ID
		if up := h.next[o.Parent]; up != nil {
			parent = up.ID
		} else if o.Up != nil {
			continue
		}
		if n := named[labelOf(parent, o)]; n != nil && (byName || !holdsData(o)) {
			h.next[o.ID] = n
			delete(named, labelOf(parent, o))
		}
	}
	return h
}

// index looks up the matches for one of the four snapshots.
type index struct {
	match map[catalog.ID]*match
	pick  func(*match) *catalog.Object
}

// needs returns the object's dependencies in that snapshot, starting with its parent.
func (x index) needs(m *match) (all []*match) {
	if o := x.pick(m); o != nil {
		for _, id := range append([]catalog.ID{o.Parent}, o.Needs...) {
			if n := x.match[id]; n != nil {
				all = append(all, n)
			}
		}
	}
	return all
}

// matching has the matched objects of two nodes.
type matching struct {
	all                          []*match
	ofWas, ofWant, ofHad, ofHave index
	origin, target               history
	// oldViews is set if some snapshots are from PostgreSQL 15 and some from a later version, which prints views differently.
	oldViews bool
}

func matchAll(origin, target Side, byName bool) *matching {
	was, want, had, have := usable(origin.Was), usable(origin.Now), usable(target.Was), usable(target.Now)
	majors := []int{origin.Was.Major, origin.Now.Major, target.Was.Major, target.Now.Major}
	x := &matching{
		ofWas:    index{make(map[catalog.ID]*match, len(was)), func(m *match) *catalog.Object { return m.was }},
		ofWant:   index{make(map[catalog.ID]*match, len(want)), func(m *match) *catalog.Object { return m.want }},
		ofHad:    index{make(map[catalog.ID]*match, len(had)), func(m *match) *catalog.Object { return m.had }},
		ofHave:   index{make(map[catalog.ID]*match, len(have)), func(m *match) *catalog.Object { return m.have }},
		origin:   traceObjects(was, want, byName || origin.Was.Database != origin.Now.Database),
		target:   traceObjects(had, have, target.Was.Database != target.Now.Database),
		oldViews: slices.Min(majors) < 16 && slices.Max(majors) >= 16,
	}
	x.matchBases(was, had)
	x.matchPresent(want, have)
	return x
}

func (x *matching) add(m *match) *match {
	x.all = append(x.all, m)
	return m
}

// matchBases pairs the objects of the two bases by name. A base that NewBases has built can contain a name twice.
func (x *matching) matchBases(was, had []*catalog.Object) {
	waiting := make(map[label[*match]][]*match, len(was))
	for _, o := range was {
		m := x.add(&match{was: o, want: x.origin.next[o.ID]})
		x.ofWas.match[o.ID] = m
		if m.want != nil {
			x.ofWant.match[m.want.ID] = m
		}
		l := labelOf(x.ofWas.match[o.Parent], o)
		waiting[l] = append(waiting[l], m)
	}
	for _, o := range had {
		var m *match
		if l := labelOf(x.ofHad.match[o.Parent], o); len(waiting[l]) > 0 {
			m, waiting[l] = waiting[l][0], waiting[l][1:]
		} else {
			m = x.add(&match{})
		}
		m.had, m.have = o, x.target.next[o.ID]
		x.ofHad.match[o.ID] = m
		if m.have != nil {
			x.ofHave.match[m.have.ID] = m
		}
	}
}

// matchPresent pairs by name the current objects that are in only one base or in neither, because each node created its own.
func (x *matching) matchPresent(want, have []*catalog.Object) {
	lacking := map[label[*match]]*match{}
	for _, o := range want {
		if x.ofWant.match[o.ID] == nil {
			x.ofWant.match[o.ID] = x.add(&match{want: o})
		}
		if m := x.ofWant.match[o.ID]; m.have == nil && (m.had == nil || !holdsData(o)) {
			lacking[labelOf(x.ofWant.match[o.Parent], o)] = m
		}
	}
	for _, o := range have {
		own, m := x.ofHave.match[o.ID], lacking[labelOf(x.ofHave.match[o.Parent], o)]
		switch {
		case m != nil && own == nil:
			m.have, x.ofHave.match[o.ID] = o, m
		case m != nil && own.want == nil && (own.was == nil && m.had == nil || m.was == nil && !holdsData(o)):
			m.was, m.had, m.have = cmp.Or(m.was, own.was), own.had, o
			x.ofHave.match[o.ID], x.ofHad.match[own.had.ID] = m, m
			if own.was != nil {
				x.ofWas.match[own.was.ID] = m
			}
			*own = match{}
		case own == nil:
			x.ofHave.match[o.ID] = x.add(&match{have: o})
		}
	}
	x.all = slices.DeleteFunc(x.all, func(m *match) bool { return m.object() == nil })
}
