package ddl

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// nameSlot is a name that only one object can have at a time.
type nameSlot = label[*match]

// nameSlots returns the names that an object occupies in a snapshot. All relations in a schema share one namespace, and so do all
// types.
func nameSlots(m *match, in index) []nameSlot {
	o := in.pick(m)
	own := nameSlot{in.match[o.Parent], o.Kind, o.Name, o.Args}
	as := func(kind catalog.Kind) nameSlot {
		return nameSlot{parent: in.match[o.Within(catalog.Schema).ID], kind: kind, name: o.Name}
	}
	switch o.Kind {
	case catalog.Default, catalog.Attachment, catalog.OwnedBy, catalog.Other:
		return nil
	case catalog.Table, catalog.View, catalog.MaterializedView, catalog.Composite:
		return []nameSlot{as(catalog.Table), as(catalog.Composite)}
	case catalog.Sequence, catalog.Index:
		return []nameSlot{as(catalog.Table)}
	case catalog.Enum, catalog.Domain:
		return []nameSlot{as(catalog.Composite)}
	}
	if o.Has(catalog.IndexDefinition) {
		return []nameSlot{own, as(catalog.Table)}
	}
	return []nameSlot{own}
}

// freeNames finds the objects whose names other objects need. It reports whether it had to refuse a change.
func (p *planner) freeNames() (refused bool) {
	clear(p.displaced)
	holders := make(map[nameSlot]*match, len(p.all))
	for _, m := range p.all {
		if m.have != nil && !p.early[m] {
			for _, s := range nameSlots(m, p.ofHave) {
				holders[s] = m
			}
		}
	}
	for _, m := range p.all {
		if m.want == nil || m.action != create && !m.moved && !p.early[m] {
			continue
		}
		for _, s := range nameSlots(m, p.ofWant) {
			switch h := holders[s]; {
			case h == nil, h == m:
			case h.action == remove || h.moved || h.want != nil && h.up != nil && h.up.moved && !slices.Contains(nameSlots(h, p.ofWant), s):
				p.displaced[h] = true
			case h.is(catalog.Index) && samePrint(h.have.Definition, m.want.Facts[catalog.IndexDefinition]):
				p.ready[m] = true
			case m.is(catalog.Index) && samePrint(m.want.Definition, h.have.Facts[catalog.IndexDefinition]):
				m.action, m.waitsForOrigin = keep, true // the origin has yet to add the constraint
			case m.problem == "":
				m.clash("the name is already used by " + h.have.String() + " on the target node")
				refused = true
			}
		}
	}
	return refused
}

// prepare renames and adds the values of existing enums.
func (p *planner) prepare() {
	for _, enum := range p.all {
		if !enum.is(catalog.Enum) || enum.have == nil {
			continue
		}
		values := p.below[enum]
		from := len(p.out)
		p.renameAll(values, Prepare)
		for len(p.out) > from+1 { // combine into one transaction, because values may be swapped
			p.out[from].SQL = append(p.out[from].SQL, p.out[from+1].SQL...)
			p.out = slices.Delete(p.out, from+1, from+2)
		}
		for i, m := range values {
			if m.action != create {
				continue
			}
			sql := p.creating(m)
			if next := slices.IndexFunc(values[i:], func(v *match) bool { return v.have != nil && v.want != nil }); next >= 0 {
				sql[0] += " BEFORE " + db.QuoteLiteral(values[i+next].name)
			}
			p.emit(m, Change{Stage: Prepare, Op: Create, SQL: sql})
		}
	}
}

func (p *planner) rename() {
	all := slices.DeleteFunc(slices.Clone(p.all), func(m *match) bool {
		return m.is(catalog.EnumValue) || !m.moved && !p.displaced[m] && !(m.is(catalog.Schema) && m.action == create)
	})
	// Rename functions first: their argument lists use the current names of the types.
	rank := map[catalog.Kind]int{catalog.Function: -1}
	slices.SortStableFunc(all, func(a, b *match) int { return cmp.Compare(rank[a.object().Kind], rank[b.object().Kind]) })
	p.renameAll(all, Shape)
	for _, m := range p.all {
		if m.want != nil && (p.early[m] || m.action == create) {
			m.up, m.name, m.owner = p.wantedUp(m), m.want.Name, m.want.Settings[catalog.Owner]
		}
		m.renamed = true
		if m.is(catalog.Enum, catalog.Domain) {
			p.types[nameSlot{parent: m.up, name: m.name}] = true
		}
	}
}

// firstName returns the name under which to create a sequence, and the statements that then give it its final name. PostgreSQL
// refuses to create a sequence with the name of a type, although a rename can give them the same name.
func (p *planner) firstName(sequence *match) (first string, then []string) {
	in := sequence.within(catalog.Schema)
	if !p.types[nameSlot{parent: in, name: sequence.name}] {
		return sequence.ref(), nil
	}
	first = fmt.Sprintf("%s.%snew_%d", in.ref(), AsidePrefix, sequence.want.ID.OID)
	return first, []string{"ALTER SEQUENCE " + first + " RENAME TO " + schema.QuoteIdent(sequence.name)}
}

// renameAll renames objects. It first gives those that are in the way a temporary name, so that names can be swapped.
func (p *planner) renameAll(all []*match, stage Stage) {
	to := func(m *match, name string) {
		if m.name != name && !p.inherits(m) {
			p.emit(m, Change{Stage: stage, Op: Rename, SQL: []string{m.renaming(name)}})
		}
		m.name = name
	}
	for _, m := range all {
		if p.displaced[m] || m.moved && m.up != p.wantedUp(m) && m.name != m.want.Name {
			id := cmp.Or(m.was, m.have).ID // prefer the origin's ID, so that all targets use the same name
			to(m, fmt.Sprintf("%s%d_%d", AsidePrefix, id.OID, id.Sub))
		}
	}
	for _, m := range all {
		if m.is(catalog.Schema) && m.action == create {
			p.visit(m)
		}
	}
	for _, m := range all {
		if !m.moved || m.up == p.wantedUp(m) {
			continue
		}
		if !p.isOwned(m) {
			p.emit(m, Change{Stage: stage, Op: Rename, SQL: []string{"ALTER " + m.sqlName() + " SET SCHEMA " + p.wantedUp(m).ref()}})
		}
		m.up = p.wantedUp(m)
	}
	for _, m := range all {
		if m.want != nil && (m.moved || p.displaced[m]) {
			to(m, m.want.Name)
		}
	}
}

// isOwned reports whether the object is an owned sequence, which follows its table to another schema or owner.
func (p *planner) isOwned(m *match) bool {
	by := p.child(m, catalog.OwnedBy, p.ofHave)
	return by != nil && !p.early[by]
}

// ref returns the object's current name, as SQL.
func (m *match) ref() string {
	name := schema.QuoteIdent(m.name)
	switch o := m.object(); o.Kind {
	case catalog.Schema, catalog.Extension, catalog.Constraint, catalog.Trigger, catalog.Policy, catalog.Rule, catalog.Column:
		return name
	case catalog.Other: // of these only a foreign table has parts that name it
		return strings.TrimPrefix(m.name, "foreign table ")
	case catalog.Function:
		if m.have != nil && !m.renamed {
			o = m.have
		}
		name += "(" + o.Args + ")"
	}
	return m.within(catalog.Schema).ref() + "." + name
}

// sqlName returns the object as ALTER, DROP and COMMENT ON refer to it, with its kind.
func (m *match) sqlName() string {
	switch m.object().Kind {
	case catalog.Other:
		return m.name
	case catalog.Enum:
		return "TYPE " + m.ref()
	case catalog.Function:
		return "ROUTINE " + m.ref()
	case catalog.Column:
		return "COLUMN " + m.up.ref() + "." + m.ref()
	case catalog.Constraint, catalog.Trigger, catalog.Policy, catalog.Rule:
		if m.up.is(catalog.Domain) {
			return "CONSTRAINT " + m.ref() + " ON " + m.up.sqlName()
		}
		return strings.ToUpper(string(m.object().Kind)) + " " + m.ref() + " ON " + m.up.ref()
	}
	return strings.ToUpper(string(m.object().Kind)) + " " + m.ref()
}

func (m *match) renaming(name string) string {
	switch {
	case m.is(catalog.EnumValue):
		return "ALTER " + m.up.sqlName() + " RENAME VALUE " + db.QuoteLiteral(m.name) + " TO " + db.QuoteLiteral(name)
	case m.is(catalog.Column, catalog.Constraint):
		return "ALTER " + m.up.sqlName() + " RENAME " + strings.ToUpper(string(m.object().Kind)) + " " + m.ref() + " TO " + schema.QuoteIdent(name)
	}
	return "ALTER " + m.sqlName() + " RENAME TO " + schema.QuoteIdent(name)
}
