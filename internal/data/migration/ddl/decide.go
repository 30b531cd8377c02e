package ddl

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
)

// action is what happens to an object's definition on the target.
type action int

const (
	keep action = iota
	create
	// redefine alters the object in place; rebuild drops it and creates it again.
	redefine
	rebuild
	remove
)

// AsidePrefix is the prefix of the temporary name that an object gets to free its name for another.
const AsidePrefix = "healer_aside_"

func (m *match) pending() bool {
	return m.action != keep || m.moved || len(m.settings) > 0 || m.problem != "" || m.waitsForOrigin
}

func (m *match) refuse(problem string) {
	m.action, m.moved, m.settings, m.problem = keep, false, nil, problem
}

func (m *match) clash(how string) {
	m.refuse(how)
	m.conflict = true
}

// newOnBoth reports whether both nodes have made the object since they last agreed. A column is left out: nothing shows how its values
// were converted.
func (m *match) newOnBoth() bool {
	return m.was == nil && m.had == nil && m.want != nil && m.have != nil && (!m.is(catalog.Column) || m.want.Definition == m.have.Definition)
}

// decide finds what the origin has changed in an object and the target still lacks. Parents are decided before their children.
func (p *planner) decide(m *match) {
	switch {
	case m.newOnBoth() && p.targetLeads:
	case m.want != nil && m.have != nil:
		p.decideDefinition(m)
		p.decideName(m)
		p.decideSettings(m)
	case m.want != nil:
		p.decideMissing(m)
	case m.have != nil && m.was != nil:
		p.decideDropped(m)
	case m.have != nil && m.had == nil && m.is(catalog.Column) && !m.have.Has(catalog.Inherited) && p.ofHave.match[m.have.Parent].action == remove:
		p.ofHave.match[m.have.Parent].clash("the table was dropped on one node, while a column was added to it on the other")
	}
	if m.is(catalog.Other) && (m.action != keep || m.moved || m.problem != "") && !m.conflict && (m.up == nil || m.up.action != remove) {
		m.refuse("Healer does not replicate objects of this kind")
	}
}

func (p *planner) decideMissing(m *match) {
	up := p.ofWant.match[m.want.Parent]
	switch {
	case up != nil && up.have == nil && up.action != create:
		if m.was == nil && (up.problem != "" || up.had != nil && m.is(catalog.Column, catalog.Table) && !m.want.Has(catalog.Inherited)) {
			m.refuse("it belongs to " + up.want.String() + ", which does not exist on the target node")
		}
	case m.was == nil, up != nil && up.action == create, m.had != nil && p.remade(m):
		m.action = create
	case m.had != nil && !p.needsDropped(m) && p.altered(m.was, m.want, p.ofWas, p.ofWant, p.origin):
		m.clash("it was changed on one node and dropped on the other")
	}
}

// remade reports whether the origin has dropped and recreated an index or a constraint. The target lacks it between the stage
// that alters objects (Shape) and the one that builds indexes (Build).
func (p *planner) remade(m *match) bool {
	return m.is(catalog.Index, catalog.Constraint, catalog.Attachment) && (m.was.ID != m.want.ID && !p.origin.byName || p.redefined(m))
}

// needsDropped reports whether the object depends on one that the target has dropped.
func (p *planner) needsDropped(m *match) bool {
	return slices.ContainsFunc(m.want.Needs, func(id catalog.ID) bool { n := p.ofWant.match[id]; return n != nil && n.had != nil && n.have == nil })
}

func (p *planner) decideDropped(m *match) {
	up := p.ofHave.match[m.have.Parent]
	switch {
	case up != nil && up.want == nil && up.action != remove:
		m.problem = up.problem
	case p.tied[m.was.ID] && (up == nil || up.action != remove):
		// The origin still has it.
	case m.had == nil, up != nil && up.action == remove && !m.is(catalog.Table, catalog.Column):
		m.action = remove
	case m.is(catalog.Index, catalog.Constraint) && m.had.ID != m.have.ID && (p.differs(m.had, m.have, p.ofHad, p.ofHave) || p.needsAnother(m)):
		// The plan for the opposite direction creates it.
	case p.altered(m.had, m.have, p.ofHad, p.ofHave, p.target):
		m.clash("it was dropped on one node and changed on the other")
	case m.is(catalog.EnumValue):
		m.refuse("PostgreSQL cannot remove a value from an enum")
	default:
		m.action = remove
	}
}

// needsAnother reports whether an object on the target has gained a dependency, like a foreign key whose referenced key was
// replaced.
func (p *planner) needsAnother(m *match) bool {
	before := p.ofHad.needs(m)
	return slices.ContainsFunc(p.ofHave.needs(m), func(n *match) bool { return !slices.Contains(before, n) })
}

// altered reports whether the object itself was renamed or redefined. A change that is inherited from the parent table does not
// count.
func (p *planner) altered(before, after *catalog.Object, ofBefore, ofAfter index, h history) bool {
	if before.Has(catalog.Inherited) {
		return false
	}
	return before.Name != after.Name && !strings.HasPrefix(after.Name, AsidePrefix) ||
		(h.byName || before.Shape != after.Shape) && p.differs(before, after, ofBefore, ofAfter)
}

func (p *planner) redefined(m *match) bool {
	return (p.origin.byName || m.was.Shape != m.want.Shape) && p.differs(m.was, m.want, p.ofWas, p.ofWant)
}

// differs reports whether two definitions differ in their text, or in the object that a name in them refers to.
func (p *planner) differs(a, b *catalog.Object, ofA, ofB index) bool {
	return !sameWords(a, b, p.oldViews) || rebound(a, b, ofA, ofB)
}

func sameWords(a, b *catalog.Object, oldViews bool) bool {
	if a.Definition == b.Definition || a.Kind != catalog.Other && samePrint(a.Definition, b.Definition) {
		return true
	}
	if !oldViews || !slices.Contains([]catalog.Kind{catalog.View, catalog.MaterializedView, catalog.Rule, catalog.Function, catalog.Policy}, a.Kind) {
		return false
	}
	// PostgreSQL 15 prints qualified column names even in a query on a single table.
	qualifier := regexp.MustCompile(`("([^"]|"")+"|\w+)\.`)
	return samePrint(qualifier.ReplaceAllString(a.Definition, ""), qualifier.ReplaceAllString(b.Definition, ""))
}

// rebound reports whether a and b depend on different objects that have the same name.
func rebound(a, b *catalog.Object, ofA, ofB index) bool {
	for _, i := range a.Needs {
		x := ofA.match[i]
		if x == nil || slices.ContainsFunc(b.Needs, func(j catalog.ID) bool { return ofB.match[j] == x }) {
			continue
		}
		if slices.ContainsFunc(b.Needs, func(j catalog.ID) bool { y := ofB.match[j]; return y != nil && ofB.pick(y).Key() == ofA.pick(x).Key() }) {
			return true
		}
	}
	return false
}

func (p *planner) decideDefinition(m *match) {
	if m.was != nil && !p.redefined(m) || !p.differs(m.have, m.want, p.ofHave, p.ofWant) {
		return
	}
	onBoth := m.was == nil || m.had == nil || (p.target.byName || m.had.Shape != m.have.Shape) && p.differs(m.had, m.have, p.ofHad, p.ofHave)
	if onBoth && !(m.newOnBoth() && p.originLeads) {
		m.clash("it has a different definition on each of the two nodes")
		return
	}
	have, want := m.have.Facts[catalog.Signature], m.want.Facts[catalog.Signature]
	switch {
	case m.is(catalog.Table, catalog.Domain, catalog.Composite, catalog.Collation):
		m.refuse("Healer cannot apply this change with ALTER")
	case m.is(catalog.Column) && m.want.Has(catalog.Variety) && m.want.Facts[catalog.Variety] != m.have.Facts[catalog.Variety]:
		m.refuse("PostgreSQL cannot turn an existing column into a generated column")
	case m.is(catalog.Column, catalog.Sequence, catalog.Extension, catalog.Other),
		m.is(catalog.View) && strings.HasPrefix(want, have), m.is(catalog.Function) && samePrint(want, have):
		m.action = redefine
	default:
		m.action = rebuild
	}
}

func (p *planner) decideName(m *match) {
	same := func(a, b *catalog.Object, ofA, ofB index) bool {
		return a.Name == b.Name && ofA.match[a.Parent] == ofB.match[b.Parent]
	}
	switch {
	case m.problem != "", same(m.have, m.want, p.ofHave, p.ofWant), m.was == nil, same(m.was, m.want, p.ofWas, p.ofWant):
	case m.had != nil && !same(m.had, m.have, p.ofHad, p.ofHave):
		m.clash("it was given a different name on each of the two nodes")
	default:
		m.moved = true
	}
}

func (p *planner) decideSettings(m *match) {
	if m.problem != "" || maps.Equal(m.have.Settings, m.want.Settings) {
		return
	}
	for _, s := range settingsOf(m.have, m.want) {
		have, want := m.have.Settings[s], m.want.Settings[s]
		remade := m.was == nil || m.was.ID != m.want.ID && !p.origin.byName
		switch {
		case sameSetting(s, have, want):
		case remade && unfinished(s, have, want) && (m.had == nil || m.had.ID != m.have.ID):
			m.settings = append(m.settings, s)
		case m.was != nil && sameSetting(s, m.was.Settings[s], want):
		case remade && unfinished(s, want, have) && (m.had == nil || m.had.ID != m.have.ID):
			// It is the origin that has not finished building the object.
		case m.newOnBoth() && p.originLeads && s != catalog.NotValid:
			m.settings = append(m.settings, s)
		case m.was == nil || m.had == nil || !sameSetting(s, m.had.Settings[s], have) && !sameSetting(s, m.was.Settings[s], have):
			m.clash("its " + string(s) + " was set to a different value on each of the two nodes")
			return
		case s == catalog.NotValid && want != "":
			m.action = rebuild
		default:
			m.settings = append(m.settings, s)
		}
	}
}

// unfinished reports whether a setting has the value of a new object that the stage Build has not completed yet.
func unfinished(s catalog.Setting, have, want string) bool {
	switch s {
	case catalog.NotValid, catalog.Unpopulated:
		return want == ""
	case catalog.NotNull, catalog.Identity, catalog.ReplicaIdentity, catalog.Clustered:
		return have == ""
	}
	return false
}

// settingsOf lists the settings that either object has, in the order in which they must be applied.
func settingsOf(a, b *catalog.Object) []catalog.Setting {
	return slices.DeleteFunc([]catalog.Setting{
		catalog.Owner, catalog.Unlogged, catalog.Options, catalog.NotValid, catalog.DomainDefault, catalog.NotNull, catalog.Identity,
		catalog.ReplicaIdentity, catalog.Clustered, catalog.RowSecurity, catalog.ForceRowSecurity, catalog.StatisticsTarget, catalog.Storage,
		catalog.Compression, catalog.Firing, catalog.Unpopulated, catalog.Grants, catalog.Renounced, catalog.Comment,
	}, func(s catalog.Setting) bool { return a.Settings[s] == "" && b.Settings[s] == "" })
}
