package ddl

import (
	"regexp"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/server/schema"
)

// build creates an index or a constraint. On a table that has rows it does so without keeping writers waiting, where
// PostgreSQL has a way.
func (p *planner) build(m *match) {
	table, variety := m.up, m.want.Facts[catalog.Variety]
	plain := Change{Stage: m.stage, Op: Create, SQL: p.creating(m)}
	switch {
	case m.is(catalog.Constraint) && m.want.Has(catalog.Inherited) && variety == "c" && p.stays(table):
		m.stage = Build // with that of the parent
		return
	case m.want.Settings[catalog.NotValid] != "":
		if m.want.Has(catalog.Inherited) && variety == "f" && p.stays(table) {
			m.stage = Build
			return
		}
		if plain.SQL[0] += " NOT VALID"; !table.isMade() && !p.joins(table) {
			plain.Stage, m.stage = Build, Build // changes in flight may violate it
		}
	case m.stage == Shape && (table.isMade() || p.joins(table) || p.isUrgentKey(m)) && !p.ready[m] && p.leftOver(m) == "":
		plain.Rewrites = !table.isMade()
	case table.want.Has(catalog.Partitioned) && variety != "c", variety == "x", strings.Contains(m.want.Definition, " WITHOUT OVERLAPS)"):
		plain.Stage, m.stage, plain.Rewrites = Build, Build, !table.want.Has(catalog.Partitioned)
	default:
		m.stage = Build
		p.buildOnline(m)
		return
	}
	p.emit(m, plain)
}

func (p *planner) buildOnline(m *match) {
	step := func(alone bool, sql string) {
		p.emit(m, Change{Stage: Build, Op: Create, Alone: alone, SQL: []string{sql}})
	}
	index := m.want.Facts[catalog.IndexDefinition]
	switch {
	case m.is(catalog.Index):
		index = m.want.Definition
	case strings.HasSuffix(m.want.Definition, " NOT ENFORCED"):
		step(false, m.adding(m.want.Definition))
		return
	case index == "":
		step(false, m.adding(m.want.Definition+" NOT VALID"))
		step(false, m.validating())
		return
	}
	if invalid := p.leftOver(m); invalid != "" {
		step(true, "DROP INDEX CONCURRENTLY "+invalid)
	}
	if !p.ready[m] {
		step(true, strings.Replace(index, " INDEX ", " INDEX CONCURRENTLY ", 1))
	}
	if m.is(catalog.Constraint) {
		kind := map[string]string{"p": "PRIMARY KEY", "u": "UNIQUE"}[m.want.Facts[catalog.Variety]]
		step(false, m.adding(kind+" USING INDEX "+m.ref()+regexp.MustCompile(` DEFERRABLE( INITIALLY DEFERRED)?$`).FindString(m.want.Definition)))
	}
}

func (m *match) validating() string {
	return "ALTER " + m.up.target() + " VALIDATE CONSTRAINT " + m.ref()
}

// leftOver returns the name of the invalid index that an interrupted build has left; empty if there is none.
func (p *planner) leftOver(m *match) string {
	if m.up.have != nil && slices.ContainsFunc(p.invalid, func(o *catalog.Object) bool { return o.Name == m.want.Name && o.Parent == m.up.have.ID }) {
		return m.within(catalog.Schema).ref() + "." + schema.QuoteIdent(m.name)
	}
	return ""
}

// isUrgentKey reports whether a new index identifies the rows of its table. Updates cannot be made or applied without
// it, so it is built at once, unless its columns have yet to get their values and the table loses no key.
func (p *planner) isUrgentKey(m *match) bool {
	if !m.isMade() || !isKey(m, p.ofWant) {
		return false
	}
	return p.droppedKey(m.up) != nil || !slices.ContainsFunc(p.ofWant.needs(m), func(n *match) bool {
		return n.is(catalog.Column) && (n.was == nil || n.was.Has(isBegun)) && p.fill(n) == ""
	})
}

// isKey reports whether an object is the replica identity of its table in a snapshot.
func isKey(m *match, in index) bool {
	o := in.pick(m)
	if o == nil || !m.is(catalog.Index, catalog.Constraint) || !m.up.is(catalog.Table) {
		return false
	}
	return o.Settings[catalog.ReplicaIdentity] != "" || o.Facts[catalog.Variety] == "p" && in.pick(m.up).Settings[catalog.ReplicaIdentity] == ""
}

// droppedKey returns the replica identity that a table loses on the follower; nil if there is none.
func (p *planner) droppedKey(table *match) *match {
	for _, m := range p.below[table] {
		if (m.fate == remove || m.fate == rebuild) && isKey(m, p.ofHave) {
			return m
		}
	}
	return nil
}
