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
		again = p.clearWay() || p.freeNames() || p.checkNeeds()
	}
	for m := range p.early {
		if m.want != nil && m.fate != create {
			m.fate, m.moved, m.settings = rebuild, false, nil
		}
	}
}

// findEarlyDrops finds the objects to drop at the start of the stage Shape. It reports whether it had to refuse a change.
func (p *planner) clearWay() (refused bool) {
	clear(p.early)
	for _, m := range p.all {
		var roots []*match
		switch {
		case m.fate == rebuild, m.fate == remove && p.goesFirst(m):
			roots = []*match{m}
		case m.fate == redefine && m.is(catalog.Column) && p.retyped(m):
			roots = slices.DeleteFunc(slices.Clone(p.dependents[m]), func(d *match) bool {
				return d.is(catalog.Index, catalog.Constraint, catalog.Statistics, catalog.Sequence, catalog.OwnedBy) // the server adapts them
			})
		case m.fate == remove && holdsData(m.have):
			if d := p.strandedBy(m); d != nil {
				m.clash(d.have.String() + " needs it on the other node")
				refused = true
			}
		}
		found := map[*match]bool{}
		if d := p.gather(roots, found); d != nil {
			m.clash(d.have.String() + " needs it as it is on the other node")
			refused = true
		} else {
			maps.Copy(p.early, found)
		}
	}
	for _, m := range p.all {
		if m.fate == remove && m.up != nil && m.up.want == nil && m.up.fate != remove {
			m.refuse(m.up.problem)
			refused = true
		}
	}
	return refused
}

// mustDropEarly reports whether a removed object is dropped at the start. Tables and columns, and the objects that they depend
// on, are kept until the rows that are still being replicated have arrived.
func (p *planner) goesFirst(m *match) bool {
	switch {
	case m.is(catalog.Column):
		return m.have.Has(catalog.Variety) && m.up.fate != remove // a generated column
	case holdsData(m.have), m.is(catalog.Schema, catalog.Extension, catalog.EnumValue, catalog.Other), m.have.Has(catalog.OfIdentity):
		return false
	case m.is(catalog.OwnedBy):
		return true // or dropping the column would drop a sequence that others need
	case m.is(catalog.Function):
		return !p.servesData(m)
	case m.is(catalog.Attachment) && m.up.is(catalog.Table) && m.up.fate == remove:
		parent := p.attachedTo(m, p.ofHave) // a new partition may need its bounds
		return slices.ContainsFunc(p.partitions[parent], func(t *match) bool { return p.child(t, catalog.Attachment, p.ofWant).fate != keep })
	}
	return m.up == nil || m.up.fate != remove || m.is(catalog.View, catalog.MaterializedView, catalog.Statistics) || m.isForeignKey() && !m.have.Has(catalog.Inherited)
}

func (m *match) isForeignKey() bool {
	return m.is(catalog.Constraint) && m.object().Facts[catalog.Variety] == "f"
}

// neededByData reports whether a table, a column or a type depends on a function, directly or indirectly.
func (p *planner) servesData(m *match) bool {
	return slices.ContainsFunc(p.dependents[m], func(d *match) bool {
		return holdsData(d.have) || d.is(catalog.Function) && p.servesData(d)
	})
}

// gather adds the roots and all their dependents to found. If one of them cannot be dropped, because it holds data or cannot be
// recreated from the origin, gather returns it.
func (p *planner) gather(roots []*match, found map[*match]bool) (obstacle *match) {
	for _, m := range roots {
		if found[m] || p.early[m] {
			continue
		}
		gone := m.fate == remove || m.up != nil && m.up.fate == remove
		if m.problem != "" || m.is(catalog.Other) || m.want == nil && !gone && !found[m.up] || holdsData(m.have) && !(gone && m.is(catalog.Column) && m.have.Has(catalog.Variety)) {
			return m
		}
		found[m] = true
		next := p.dependents[m]
		if parent := p.attachedTo(m, p.ofHave); parent != nil && !parent.is(catalog.Table) && (found[parent] || p.early[parent]) && !p.leaves(m.up.up) {
			next = append(slices.Clone(next), m.up) // a partition's index is dropped with the parent's index
		}
		if obstacle := p.gather(next, found); obstacle != nil {
			return obstacle
		}
	}
	return nil
}

// isBeingDetached reports whether this plan detaches the table from its parent.
func (p *planner) leaves(table *match) bool {
	a := p.child(table, catalog.Attachment, p.ofHave)
	return a != nil && (a.fate == rebuild || a.fate == remove && p.goesFirst(a))
}

// blockerOfDrop returns a dependent object that is being kept and so prevents m from being dropped; nil if there is none.
func (p *planner) strandedBy(m *match) *match {
	for _, d := range p.dependents[m] {
		goesAlong := d.up == m || d.up == m.up && d.is(catalog.Index, catalog.Constraint) || d.is(catalog.Statistics, catalog.OwnedBy) || d.up != nil && d.up.fate == remove
		if d.want == nil && d.fate == keep && !goesAlong {
			return d
		}
	}
	return nil
}

// checkNeeds refuses the changes that depend on an object that the target will not have. It reports whether there were any.
func (p *planner) checkNeeds() (refused bool) {
	for _, m := range p.all {
		if m.want == nil || m.fate == keep && !m.moved {
			continue
		}
		for _, n := range p.ofWant.needs(m) {
			if n.have != nil || n.fate == create {
				continue
			}
			if m.is(catalog.Column) && m.up.fate == create {
				m = m.up
			}
			m.refuse("it needs " + n.want.String() + ", which the other node lacks")
			refused = true
			break
		}
	}
	return refused
}
