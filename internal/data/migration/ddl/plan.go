package ddl

import (
	"cmp"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/db"
)

// Settings returns the settings for a session that runs the statements of changes.
func Settings() []db.Setting {
	return append(db.TextSettings(), db.Set("standard_conforming_strings", "on"), db.Set("check_function_bodies", "off"))
}

// Plan returns, in order, the changes that the origin has made and the target still needs. Differences that predate the two bases
// are left alone. After any of the resulting transactions, Plan can be called again with the target's new schema to get the rest.
// A call for the opposite direction does not mistake that intermediate state for a change made on the target.
func Plan(origin, target Side) []Change {
	if origin.Was == origin.Now {
		return nil
	}
	origin, target, _, _ = narrow(origin, target)
	return newPlanner(origin, target, false).changes()
}

// Compare returns the changes that make have equal to want. It matches objects by name, so it does not detect renames.
func Compare(have, want *catalog.Snapshot) []Change {
	return newPlanner(Side{Was: have, Now: want}, Side{Was: have, Now: have}, true).changes()
}

// Changed reports whether the schema of a node has changed.
func Changed(s Side) bool { return len(Plan(s, Side{Was: s.Was, Now: s.Was})) > 0 }

type planner struct {
	*matching
	// targetSchema is the target's current schema.
	targetSchema *catalog.Snapshot
	// tied is Snapshot.Tied of the origin's current schema.
	tied map[catalog.ID]bool
	// originLeads and targetLeads are Side.Leads.
	originLeads, targetLeads bool
	// invalid has the target's indexes whose build has not finished.
	invalid []*catalog.Object
	// below has each object's children on either node. dependents has the objects that depend on it on the target.
	below, dependents map[*match][]*match
	// partitions has each table's partitions on the origin.
	partitions map[*match][]*match
	// early has the objects that are dropped at the start of the stage that renames, creates and alters objects (Shape).
	early map[*match]bool
	// displaced has the objects that must give up their names. ready has the constraints whose index is already built.
	displaced, ready map[*match]bool
	// types has the names of enums and domains after all renames.
	types map[nameSlot]bool
	out   []Change
}

func newPlanner(origin, target Side, byName bool) *planner {
	p := decided(origin, target, byName)
	p.resolve()
	return p
}

// decided returns a planner that has chosen an action for each object, but has not yet resolved the consequences.
func decided(origin, target Side, byName bool) *planner {
	p := &planner{
		matching: matchAll(origin, target, byName), targetSchema: target.Now, originLeads: origin.Leads, targetLeads: target.Leads,
		below: map[*match][]*match{}, dependents: map[*match][]*match{}, partitions: map[*match][]*match{},
		early: map[*match]bool{}, displaced: map[*match]bool{}, ready: map[*match]bool{}, types: map[nameSlot]bool{},
	}
	if !p.origin.byName {
		p.tied = origin.Now.Tied
	}
	p.invalid = slices.DeleteFunc(slices.Clone(target.Now.Objects), func(o *catalog.Object) bool { return !isInvalidIndex(o) })
	p.connect(origin.Now)
	var decide func(*match)
	decide = func(m *match) {
		if m != nil && !m.decided {
			m.decided = true
			decide(m.up)
			decide(p.wantedUp(m))
			p.decide(m)
		}
	}
	for _, m := range p.all {
		decide(m)
	}
	return p
}

// connect sorts the objects into the origin's order, and finds their children, dependents and partitions.
func (p *planner) connect(want *catalog.Snapshot) {
	ordered := make([]*match, 0, len(p.all))
	for _, o := range want.Objects {
		if m := p.ofWant.match[o.ID]; m != nil {
			ordered = append(ordered, m)
		}
	}
	p.all = append(ordered, slices.DeleteFunc(p.all, func(m *match) bool { return m.want != nil })...)
	for _, m := range p.all {
		if m.have != nil {
			m.up, m.name, m.owner = p.ofHave.match[m.have.Parent], m.have.Name, m.have.Settings[catalog.Owner]
		} else if m.want != nil {
			m.up, m.name, m.owner = p.wantedUp(m), m.want.Name, m.want.Settings[catalog.Owner]
		}
		p.below[m.up] = append(p.below[m.up], m)
		for _, n := range p.ofHave.needs(m) {
			p.dependents[n] = append(p.dependents[n], m)
		}
		if parent := p.attachedTo(m, p.ofWant); parent != nil && parent.is(catalog.Table) {
			p.partitions[parent] = append(p.partitions[parent], m.up)
		}
	}
}

func (p *planner) wantedUp(m *match) *match {
	if m.want == nil {
		return nil
	}
	return p.ofWant.match[m.want.Parent]
}

// child returns an object's child of the given kind in a snapshot. It is for kinds of which there is at most one.
func (p *planner) child(m *match, kind catalog.Kind, in index) *match {
	for _, c := range p.below[m] {
		if o := in.pick(c); o != nil && o.Kind == kind {
			return c
		}
	}
	return nil
}

// attachedTo returns the partitioned parent that an Attachment names in a snapshot; nil for any other object.
func (p *planner) attachedTo(m *match, in index) *match {
	if m == nil || in.pick(m) == nil || !m.is(catalog.Attachment) || len(in.pick(m).Needs) == 0 {
		return nil
	}
	return in.match[in.pick(m).Needs[0]]
}

// staysAttached reports whether a table is a partition on the target and remains one, so that changes to its parent cascade to
// it.
func (p *planner) staysAttached(table *match) bool {
	a := p.child(table, catalog.Attachment, p.ofHave)
	return a != nil && !p.early[a]
}

// inherits reports whether a column or check constraint is changed automatically with that of the parent table.
func (p *planner) inherits(m *match) bool {
	o := cmp.Or(m.have, m.want)
	if !o.Has(catalog.Inherited) || m.is(catalog.Constraint) && o.Facts[catalog.Variety] != "c" {
		return false
	}
	return p.staysAttached(m.up) || p.child(m.up, catalog.Other, p.ofHave) != nil
}

// depth returns the nesting level of an object's table in its partition tree on the origin.
func (p *planner) depth(m *match) (n int) {
	for t := m.within(catalog.Table); t != nil; n++ {
		t = p.attachedTo(p.child(t, catalog.Attachment, p.ofWant), p.ofWant)
	}
	return n
}

func (m *match) within(kinds ...catalog.Kind) *match {
	for m != nil && !m.is(kinds...) {
		m = m.up
	}
	return m
}

// changes generates the statements. It does so in stage order, so each statement uses the names that are valid when it runs.
func (p *planner) changes() []Change {
	p.prepare()
	p.dropEarly()
	p.rename()
	p.define()
	p.dropLate()
	for _, m := range p.all {
		// A parent's problem covers those of its columns, indexes and other parts, unless it is too minor to appear in the
		// status.
		if m.problem != "" && (m.up == nil || m.up.problem == "" || !matters(m.up.have, m.up.want)) {
			p.out = append(p.out, p.manual(m))
		}
	}
	slices.SortStableFunc(p.out, func(a, b Change) int { return cmp.Compare(a.Stage, b.Stage) })
	return p.out
}

// emit adds a change, unless it has no statements.
func (p *planner) emit(m *match, c Change) {
	if len(c.SQL) == 0 {
		return
	}
	c.From, c.To = m.have, m.want
	for o := m; o != nil && c.Owner == ""; o = o.up {
		c.Owner = o.owner + o.object().Facts[catalog.Creator]
	}
	p.out = append(p.out, c)
}

// manual describes a change that is left to an operator, with the SQL that would give the target the origin's version.
func (p *planner) manual(m *match) Change {
	c := Change{Stage: Manual, Op: Alter, From: m.have, To: m.want, Problem: m.problem, Conflict: m.conflict, Owner: m.object().Owner()}
	switch {
	case m.want == nil:
		c.Op, c.SQL = Remove, p.dropping(m)
	case m.have == nil:
		c.Op, c.SQL = Create, p.creating(m)
	case m.is(catalog.Column) && m.have.Facts[catalog.Type] != m.want.Facts[catalog.Type]:
		c.SQL = []string{retyping(m)}
	case !holdsData(m.want) && !sameWords(m.have, m.want, p.oldViews):
		c.SQL = append(p.dropping(m), p.creating(m)...)
	case m.have.Name != m.want.Name:
		c.SQL = []string{m.renaming(m.want.Name)}
	default:
		for _, s := range settingsOf(m.have, m.want) {
			if !sameSetting(s, m.have.Settings[s], m.want.Settings[s]) {
				c.SQL = append(c.SQL, p.setting(m, s, m.have)...)
			}
		}
	}
	return c
}
