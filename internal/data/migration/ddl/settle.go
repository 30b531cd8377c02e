package ddl

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
)

// Settle returns new bases for two nodes: the present schema of each, except for the objects of which one still needs
// a change of the other. If there are none, they are a.Now and b.Now themselves.
func Settle(a, b Side) (wasA, wasB *catalog.Snapshot) {
	if a.Was == a.Now && b.Was == b.Now {
		return a.Now, b.Now
	}
	narrowA, narrowB, restA, restB := narrow(a, b)
	ofA, ofB, open := settle(narrowA, narrowB)
	if !open {
		return a.Now, b.Now
	}
	return ofA.snapshot(a, restA), ofB.snapshot(b, restB)
}

// settle chooses the objects of the bases, and reports whether one of the nodes still needs a change.
func settle(a, b Side) (ofA, ofB base, open bool) {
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

// counterpart finds the object of a planner for the opposite direction.
func (p *planner) counterpart(m *match) *match {
	find := func(o *catalog.Object, in index) *match {
		if o == nil {
			return nil
		}
		return in.match[o.ID]
	}
	return cmp.Or(find(m.want, p.ofHave), find(m.have, p.ofWant), find(m.was, p.ofHad), find(m.had, p.ofWas))
}

// isBegun marks in a base what begun has returned.
const isBegun catalog.Fact = "begun"

// begun returns an object that both nodes have made as it is on the one that is not done with it. Without a base, that
// one would be taken for its author if the other dropped it meanwhile.
func begun(m *match) (a, b *catalog.Object) {
	x, y := *m.want, *m.have
	if m.pending() {
		x.Settings = y.Settings
	} else {
		y.Settings = x.Settings
	}
	return withFact(x, isBegun, "yes"), withFact(y, isBegun, "yes")
}

// notRewritten returns a table with the file that it had. By that the values of its open columns are known to be new.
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

// base collects old and present objects of one node.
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

// snapshot gives each object the ID of the version of its parent that was chosen, and adds the rest of the schema.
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
