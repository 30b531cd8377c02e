package ddl

import (
	"regexp"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/schema"
)

// build creates an index or a constraint. On a table with rows it avoids blocking writers, wherever PostgreSQL allows that.
func (p *planner) build(m *match) {
	table, variety := m.up, m.want.Facts[catalog.Variety]
	plain := Change{Stage: m.stage, Op: Create, SQL: p.creating(m)}
	switch {
	case m.is(catalog.Constraint) && m.want.Has(catalog.Inherited) && variety == "c" && p.staysAttached(table):
		m.stage = Build // it is created along with the parent's constraint
		return
	case m.want.Settings[catalog.NotValid] != "":
		if m.want.Has(catalog.Inherited) && variety == "f" && p.staysAttached(table) {
			m.stage = Build
			return
		}
		plain.SQL[0] += " NOT VALID"
		if !table.isMade() && !p.isBeingAttached(table) {
			plain.Stage, m.stage = Build, Build // rows that are still being replicated may violate it
		}
	case m.stage == Shape && (table.isMade() || p.isBeingAttached(table) || p.isUrgentKey(m)) && !p.ready[m] && p.leftOver(m) == "":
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
	return "ALTER " + m.up.sqlName() + " VALIDATE CONSTRAINT " + m.ref()
}

// leftOver returns the name of the invalid index that an interrupted build has left behind; empty if there is none.
func (p *planner) leftOver(m *match) string {
	if m.up.have != nil && slices.ContainsFunc(p.invalid, func(o *catalog.Object) bool { return o.Name == m.want.Name && o.Parent == m.up.have.ID }) {
		return m.within(catalog.Schema).ref() + "." + schema.QuoteIdent(m.name)
	}
	return ""
}

// isUrgentKey reports whether a new index is its table's replica identity and must be built at once, because updates cannot be
// made or applied without it. It can wait if its columns have no values yet and the table keeps its old key.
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

// droppedKey returns the replica identity index or constraint that a table loses on the target; nil if there is none.
func (p *planner) droppedKey(table *match) *match {
	for _, m := range p.below[table] {
		if (m.action == remove || m.action == rebuild) && isKey(m, p.ofHave) {
			return m
		}
	}
	return nil
}
