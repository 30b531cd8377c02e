package ddl

import (
	"slices"

	"healer/internal/data/migration/catalog"
)

// First returns the stage Shape (which renames, creates and alters objects) without the changes that the target's rows may
// violate (type changes and new keys), and without the changes that depend on those. This is useful because the transaction that
// corrected the rows on the origin may be unable to replicate until the remaining changes are made. First returns nil if they
// cannot be made on their own.
func First(origin, target Side) []Change {
	refusals := func(all []Change) int {
		return len(slices.DeleteFunc(slices.Clone(all), func(c Change) bool { return c.Stage != Manual }))
	}
	whole := Plan(origin, target)
	origin, target, _, _ = narrow(origin, target)
	p := decided(origin, target, false)
	p.postpone()
	p.resolve()
	rest := p.changes()
	if refusals(rest) > refusals(whole) {
		return nil
	}
	return slices.DeleteFunc(rest, func(c Change) bool { return c.Stage != Shape })
}

func (p *planner) postpone() {
	held := map[*match]bool{}
	for _, m := range p.all {
		switch {
		case m.is(catalog.Column) && m.action == redefine && p.retyped(m) && !widens(m.have, m.want):
			held[m] = true
		case p.isUrgentKey(m) && m.up.have != nil:
			held[m] = true
			p.keepKey(m.up, held)
		}
	}
	for again := true; again; {
		again = false
		for _, m := range p.all {
			if !held[m] && m.action != keep && slices.ContainsFunc(p.ofWant.needs(m), func(n *match) bool { return held[n] }) {
				held[m], again = true, true
			}
		}
	}
	for m := range held {
		m.action = keep
		m.settings = slices.DeleteFunc(m.settings, func(s catalog.Setting) bool { return s != catalog.NotNull || m.want.Settings[s] != "" })
	}
}

// keepKey makes a table keep its current replica identity.
func (p *planner) keepKey(table *match, held map[*match]bool) {
	table.settings = slices.DeleteFunc(table.settings, func(s catalog.Setting) bool { return s == catalog.ReplicaIdentity })
	old := p.droppedKey(table)
	if old == nil {
		return
	}
	held[old] = true
	for _, column := range p.ofHave.needs(old) {
		if column.is(catalog.Column) {
			column.settings = slices.DeleteFunc(column.settings, func(s catalog.Setting) bool { return s == catalog.NotNull })
			if column.action == remove {
				held[column] = true
			}
		}
	}
}
