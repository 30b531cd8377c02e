package ddl

import (
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
)

// resolve works out the consequences of the decisions. Objects that block a change are dropped and recreated, and changes that
// depend on something unavailable are also left to an operator.
func (p *planner) resolve() {
	if !slices.ContainsFunc(p.all, (*match).pending) {
		return
	}
	for again := true; again; {
		again = p.findEarlyDrops() || p.freeNames() || p.checkNeeds()
	}
	for m := range p.early {
		if m.want != nil && m.action != create {
			m.action, m.moved, m.settings = rebuild, false, nil
		}
	}
}

// findEarlyDrops finds the objects to drop at the start of the stage that renames, creates and alters objects (Shape). It reports
// whether it had to refuse a change.
func (p *planner) findEarlyDrops() (refused bool) {
	clear(p.early)
	for _, m := range p.all {
		var roots []*match
		switch {
		case m.action == rebuild, m.action == remove && p.mustDropEarly(m):
			roots = []*match{m}
		case m.action == redefine && m.is(catalog.Column) && p.retyped(m):
			roots = slices.DeleteFunc(slices.Clone(p.dependents[m]), func(d *match) bool {
				return d.is(catalog.Index, catalog.Constraint, catalog.Statistics, catalog.Sequence, catalog.OwnedBy) // the server adapts them
			})
		case m.action == remove && holdsData(m.have):
			if d := p.blockerOfDrop(m); d != nil {
				m.clash(d.have.String() + " depends on it on the target node")
				refused = true
			}
		}
		found := map[*match]bool{}
		if d := p.gather(roots, found); d != nil {
			m.clash(d.have.String() + " depends on its current definition on the target node")
			refused = true
		} else {
			maps.Copy(p.early, found)
		}
	}
	for _, m := range p.all {
		if m.action == remove && m.up != nil && m.up.want == nil && m.up.action != remove {
			m.refuse(m.up.problem)
			refused = true
		}
	}
	return refused
}

// mustDropEarly reports whether a removed object is dropped at the start. Tables and columns, and the objects that they depend
// on, are kept until the rows that are still being replicated have arrived.
func (p *planner) mustDropEarly(m *match) bool {
	switch {
	case m.is(catalog.Column):
		return m.have.Has(catalog.Variety) && m.up.action != remove // a generated column
	case holdsData(m.have), m.is(catalog.Schema, catalog.Extension, catalog.EnumValue, catalog.Other), m.have.Has(catalog.OfIdentity):
		return false
	case m.is(catalog.OwnedBy):
		return true // or dropping the column would drop a sequence that others need
	case m.is(catalog.Function):
		return !p.neededByData(m)
	case m.is(catalog.Attachment) && m.up.is(catalog.Table) && m.up.action == remove:
		parent := p.attachedTo(m, p.ofHave) // a new partition may need its bounds
		return slices.ContainsFunc(p.partitions[parent], func(t *match) bool { return p.child(t, catalog.Attachment, p.ofWant).action != keep })
	}
	return m.up == nil || m.up.action != remove || m.is(catalog.View, catalog.MaterializedView, catalog.Statistics) || m.isForeignKey() && !m.have.Has(catalog.Inherited)
}

func (m *match) isForeignKey() bool {
	return m.is(catalog.Constraint) && m.object().Facts[catalog.Variety] == "f"
}

// neededByData reports whether a table, a column or a type depends on a function, directly or indirectly.
func (p *planner) neededByData(m *match) bool {
	return slices.ContainsFunc(p.dependents[m], func(d *match) bool {
		return holdsData(d.have) || d.is(catalog.Function) && p.neededByData(d)
	})
}

// gather adds the roots and all their dependents to found. If one of them cannot be dropped, because it holds data or cannot be
// recreated from the origin, gather returns it.
func (p *planner) gather(roots []*match, found map[*match]bool) (obstacle *match) {
	for _, m := range roots {
		if found[m] || p.early[m] {
			continue
		}
		gone := m.action == remove || m.up != nil && m.up.action == remove
		if m.problem != "" || m.is(catalog.Other) || m.want == nil && !gone && !found[m.up] || holdsData(m.have) && !(gone && m.is(catalog.Column) && m.have.Has(catalog.Variety)) {
			return m
		}
		found[m] = true
		next := p.dependents[m]
		if parent := p.attachedTo(m, p.ofHave); parent != nil && !parent.is(catalog.Table) && (found[parent] || p.early[parent]) && !p.isBeingDetached(m.up.up) {
			next = append(slices.Clone(next), m.up) // a partition's index is dropped with the parent's index
		}
		if obstacle := p.gather(next, found); obstacle != nil {
			return obstacle
		}
	}
	return nil
}

// isBeingDetached reports whether this plan detaches the table from its parent.
func (p *planner) isBeingDetached(table *match) bool {
	a := p.child(table, catalog.Attachment, p.ofHave)
	return a != nil && (a.action == rebuild || a.action == remove && p.mustDropEarly(a))
}

// blockerOfDrop returns a dependent object that is being kept and so prevents m from being dropped; nil if there is none.
func (p *planner) blockerOfDrop(m *match) *match {
	for _, d := range p.dependents[m] {
		goesAlong := d.up == m || d.up == m.up && d.is(catalog.Index, catalog.Constraint) || d.is(catalog.Statistics, catalog.OwnedBy) || d.up != nil && d.up.action == remove
		if d.want == nil && d.action == keep && !goesAlong {
			return d
		}
	}
	return nil
}

// checkNeeds refuses the changes that depend on an object that the target will not have. It reports whether there were any.
func (p *planner) checkNeeds() (refused bool) {
	for _, m := range p.all {
		if m.want == nil || m.action == keep && !m.moved {
			continue
		}
		for _, n := range p.ofWant.needs(m) {
			if n.have != nil || n.action == create {
				continue
			}
			if m.is(catalog.Column) && m.up.action == create {
				m = m.up
			}
			m.refuse("it depends on " + n.want.String() + ", which does not exist on the target node")
			refused = true
			break
		}
	}
	return refused
}
