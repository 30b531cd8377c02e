package ddl

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
)

// NewBases returns new bases for two nodes. Each is the node's current schema, except that an object keeps its old version if
// either node still needs the other's change to it. If there is no such object, the results are the pointers a.Now and b.Now.
func NewBases(a, b Side) (wasA, wasB *catalog.Snapshot) {
	if a.Was == a.Now && b.Was == b.Now {
		return a.Now, b.Now
	}
	narrowA, narrowB, restA, restB := narrow(a, b)
	ofA, ofB, open := chooseBaseObjects(narrowA, narrowB)
	if !open {
		return a.Now, b.Now
	}
	return ofA.snapshot(a, restA), ofB.snapshot(b, restB)
}

// chooseBaseObjects selects the objects for the new bases, and reports whether either node still needs a change.
func chooseBaseObjects(a, b Side) (ofA, ofB base, open bool) {
	forth, back := newPlanner(a, b, false), newPlanner(b, a, false)
	for _, m := range forth.all {
		other := back.counterpart(m)
		x, y := m.want, m.have
		if m.pending() || other.pending() {
			open = true
			x, y = m.was, m.had
			if x == nil && y == nil && m.want != nil && m.have != nil && m.problem+other.problem == "" {
				x, y = begun(m)
			}
		} else if m.is(catalog.Table) && slices.ContainsFunc(forth.below[m], func(c *match) bool {
			return c.is(catalog.Column) && (c.pending() || back.counterpart(c).pending())
		}) {
			x, y = notRewritten(x, m.was), notRewritten(y, m.had)
		}
		ofA.add(m, x, forth.ofWas, forth.ofWant, x == m.was)
		ofB.add(m, y, forth.ofHad, forth.ofHave, y == m.had)
	}
	return ofA, ofB, open
}

// counterpart returns this planner's match for m, which comes from the planner for the opposite direction.
func (p *planner) counterpart(m *match) *match {
	find := func(o *catalog.Object, in index) *match {
		if o == nil {
			return nil
		}
		return in.match[o.ID]
	}
	return cmp.Or(find(m.want, p.ofHave), find(m.have, p.ofWant), find(m.was, p.ofHad), find(m.had, p.ofWas))
}

// isBegun flags the objects in a base that begun returned.
const isBegun catalog.Fact = "begun"

// begun returns the base versions of an object that both nodes have created but one has not finished building. Both get the
// settings of the unfinished one. Without a base, that node would be mistaken for the object's origin if the other dropped it.
func begun(m *match) (a, b *catalog.Object) {
	x, y := *m.want, *m.have
	if m.pending() {
		x.Settings = y.Settings
	} else {
		y.Settings = x.Settings
	}
	return withFact(x, isBegun, "yes"), withFact(y, isBegun, "yes")
}

// notRewritten returns the table with its previous relfilenode, so that later plans still see that its pending columns have new
// values.
func notRewritten(now, before *catalog.Object) *catalog.Object {
	if now == nil || before == nil {
		return now
	}
	return withFact(*now, catalog.File, before.Facts[catalog.File])
}

func withFact(o catalog.Object, f catalog.Fact, value string) *catalog.Object {
	facts := map[catalog.Fact]string{}
	maps.Copy(facts, o.Facts)
	facts[f], o.Facts = value, facts
	return &o
}

// base collects the old and current objects that make up one node's new base.
type base struct {
	objects []*catalog.Object
	parents []*match
	ids     map[*match]catalog.ID
}

func (b *base) add(m *match, o *catalog.Object, before, now index, old bool) {
	if o == nil {
		return
	}
	if b.ids == nil {
		b.ids = map[*match]catalog.ID{}
	}
	if old {
		now = before
	}
	c := *o
	b.objects, b.parents, b.ids[m] = append(b.objects, &c), append(b.parents, now.match[o.Parent]), o.ID
}

// snapshot builds the base. It points each object at the chosen version of its parent, and adds the rest of the schema.
func (b *base) snapshot(s Side, rest []*catalog.Object) *catalog.Snapshot {
	for i, o := range b.objects {
		if id, ok := b.ids[b.parents[i]]; ok {
			o.Parent = id
		}
	}
	out := s.Now.With(append(b.objects, rest...))
	out.Database, out.Sign = s.Was.Database, ""
	return out
}
