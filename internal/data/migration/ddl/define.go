package ddl

import (
	"cmp"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// define creates and alters objects, each after those that it depends on.
func (p *planner) define() {
	type ranked struct {
		*match
		rank, depth int
	}
	var all []ranked
	for _, m := range p.all {
		if m.want == nil || !m.pending() {
			continue
		}
		depth := p.depth(m)
		if m.is(catalog.Attachment) || m.isForeignKey() {
			depth = -depth // partitions first: the parent then adopts their objects
		}
		all = append(all, ranked{m, p.rank(m), depth})
	}
	slices.SortStableFunc(all, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.depth, b.depth)) })
	for _, r := range all {
		p.visit(r.match)
	}
}

// rank adds the ordering that pg_depend does not give. A partition must be complete before it is attached, or the server would
// add the missing indexes and constraints under names of its own choice. A foreign key needs a complete index.
func (p *planner) rank(m *match) int {
	kinds := []catalog.Kind{
		catalog.Schema, catalog.Extension, catalog.Collation, catalog.Enum, catalog.Domain, catalog.Composite, catalog.Table, catalog.Column,
		catalog.Sequence, catalog.Function, catalog.Default, catalog.OwnedBy, catalog.Index, catalog.Constraint, catalog.Attachment,
	}
	rank := slices.Index(kinds, m.want.Kind)
	switch {
	case m.is(catalog.Attachment) && !m.up.is(catalog.Table):
		return len(kinds)
	case rank < 0, m.isForeignKey() && !(m.want.Has(catalog.Inherited) && p.isBeingAttached(m.up)):
		return len(kinds) + 1
	}
	return rank
}

// isBeingAttached reports whether this plan attaches the table as a partition.
func (p *planner) isBeingAttached(table *match) bool {
	a := p.child(table, catalog.Attachment, p.ofWant)
	return a != nil && a.isMade()
}

func (m *match) isMade() bool { return m.action == create || m.action == rebuild }

func (p *planner) visit(m *match) {
	if m.visited || m.want == nil {
		return
	}
	m.visited, m.stage = true, Shape
	for _, n := range p.prerequisites(m) {
		p.visit(n)
		if m.isMade() || m.action == redefine {
			m.stage = max(m.stage, n.stage)
		}
	}
	switch {
	case m.problem != "":
	case m.isMade():
		p.make(m)
	case m.action == redefine:
		p.redefine(m)
		p.adjust(m, m.settings, m.have)
	default:
		p.adjust(m, m.settings, m.have)
	}
}

func (p *planner) prerequisites(m *match) []*match {
	all := p.ofWant.needs(m)
	if m.is(catalog.Table) && m.action == create {
		for _, c := range p.columns(m) {
			all = append(all, slices.DeleteFunc(p.ofWant.needs(c), func(n *match) bool { return n == m || n.up == m })...)
		}
	}
	if m.is(catalog.Column) && m.want.Has(catalog.Inherited) && p.staysAttached(m.up) {
		if c := p.parentColumn(m); c != nil {
			all = append(all, c)
		}
	}
	if m.is(catalog.Column) && m.action == create && m.up.action != create { // keep the order of the columns
		if columns := p.columns(m.up); columns[0] != m {
			all = append(all, columns[slices.Index(columns, m)-1])
		}
	}
	return all
}

func (p *planner) columns(table *match) []*match {
	return slices.DeleteFunc(slices.Clone(p.below[table]), func(c *match) bool { return !c.is(catalog.Column) || c.want == nil })
}

// column returns the table's column that has this name on the origin; nil if there is none.
func (p *planner) column(table *match, name string) *match {
	for _, c := range p.columns(table) {
		if c.want.Name == name {
			return c
		}
	}
	return nil
}

// parentColumn returns the column that a partition's column is inherited from.
func (p *planner) parentColumn(m *match) *match {
	if parent := p.attachedTo(p.child(m.up, catalog.Attachment, p.ofWant), p.ofWant); parent != nil {
		return p.column(parent, m.want.Name)
	}
	return nil
}

// make creates an object, and then applies the settings that the CREATE statement does not cover.
func (p *planner) make(m *match) {
	initial := &catalog.Object{Settings: map[catalog.Setting]string{}}
	has := func(all ...catalog.Setting) {
		for _, s := range all {
			initial.Settings[s] = m.want.Settings[s]
		}
	}
	has(catalog.Owner, catalog.Unlogged, catalog.NotValid)
	switch {
	case m.is(catalog.EnumValue):
	case m.want.Has(catalog.OfIdentity):
		m.stage = p.requiredStage(m.up)
	case m.is(catalog.Column) && m.up.action == create:
		has(catalog.NotNull, catalog.Identity)
	case m.is(catalog.Column):
		if p.addColumn(m) {
			has(catalog.NotNull)
		}
	case m.is(catalog.Index, catalog.Constraint):
		p.build(m)
	default:
		sql := append(p.addLingeringColumns(m), p.creating(m)...)
		if m.owner != "" {
			sql = append(sql, p.setting(m, catalog.Owner, initial)...)
		}
		if m.is(catalog.MaterializedView) {
			initial.Settings[catalog.Unpopulated] = "yes"
		}
		p.emit(m, Change{Stage: m.stage, Op: Create, SQL: sql, Rewrites: m.is(catalog.Attachment) && m.up.is(catalog.Table) && m.up.have != nil})
	}
	initial.Settings[catalog.Grants] = p.initialGrants(m)
	p.adjust(m, settingsOf(initial, m.want), initial)
}

// addLingeringColumns gives a table that is about to be attached the columns that its parent keeps until the stage Drop.
func (p *planner) addLingeringColumns(attachment *match) (sql []string) {
	parent := p.attachedTo(attachment, p.ofWant)
	if parent == nil {
		return nil
	}
	for _, c := range p.lingering(parent) {
		if !slices.ContainsFunc(p.below[attachment.up], func(own *match) bool { return own.is(catalog.Column) && own.name == c.name && !p.early[own] }) {
			sql = append(sql, "ALTER TABLE "+attachment.up.ref()+" ADD COLUMN "+c.ref()+" "+p.presentType(c))
		}
	}
	return sql
}

func (p *planner) redefine(m *match) {
	c := Change{Stage: m.stage, Op: Alter}
	switch m.want.Kind {
	case catalog.Column:
		c = p.redefineColumn(m)
	case catalog.Sequence:
		c.SQL = []string{"ALTER " + m.sqlName() + " AS " + m.want.Definition}
	case catalog.Extension:
		c.SQL = []string{"ALTER " + m.sqlName() + " SET SCHEMA " + m.want.Definition}
	case catalog.View:
		// CREATE OR REPLACE VIEW resets any options that it does not repeat.
		c.SQL = []string{"CREATE OR REPLACE " + m.sqlName() + withOptions(m.have) + " AS\n" + m.want.Definition}
	default:
		c.SQL = []string{m.want.Definition}
	}
	p.emit(m, c)
}

// creating returns the plain statement that creates an object.
func (p *planner) creating(m *match) []string {
	def := m.want.Definition
	var sql, unlogged string
	var then []string
	if m.want.Settings[catalog.Unlogged] != "" {
		unlogged = "UNLOGGED "
	}
	switch m.want.Kind {
	case catalog.Other:
		return nil
	case catalog.Schema:
		sql = "CREATE " + m.sqlName()
	case catalog.Extension:
		sql = "CREATE " + m.sqlName() + " SCHEMA " + def
	case catalog.Collation:
		sql = "CREATE " + m.sqlName() + " (" + def + ")"
	case catalog.Composite:
		sql = "CREATE " + m.sqlName() + " AS (" + def + ")"
	case catalog.Domain:
		sql = "CREATE " + m.sqlName() + " AS " + def
	case catalog.Enum:
		var values []string
		for _, v := range p.below[m] {
			values = append(values, db.QuoteLiteral(v.object().Name))
		}
		sql = "CREATE " + m.sqlName() + " AS ENUM (" + strings.Join(values, ", ") + ")"
	case catalog.EnumValue:
		sql = "ALTER " + m.up.sqlName() + " ADD VALUE " + db.QuoteLiteral(m.name)
	case catalog.Sequence:
		var name string
		name, then = p.firstName(m)
		sql = "CREATE " + unlogged + "SEQUENCE " + name + " AS " + def + " " + m.want.Facts[catalog.Numbers]
	case catalog.OwnedBy:
		sql = "ALTER " + m.up.sqlName() + " OWNED BY " + def
	case catalog.Table:
		sql, then = "CREATE "+unlogged+m.sqlName()+p.tableBody(m), p.afterIdentity(p.columns(m)...)
	case catalog.Column:
		sql, then = "ALTER TABLE "+m.up.ref()+" ADD COLUMN "+p.columnClause(m), p.afterIdentity(m)
	case catalog.Default:
		sql = m.up.alteringOnly() + " SET DEFAULT " + def
	case catalog.View:
		sql = "CREATE " + m.sqlName() + " AS\n" + def
	case catalog.MaterializedView:
		sql = "CREATE " + m.sqlName() + " AS\n" + def + "\nWITH NO DATA"
	case catalog.Constraint:
		sql = m.adding(def)
	case catalog.Policy:
		sql = "CREATE " + m.sqlName() + " " + def
	case catalog.Attachment:
		sql = "ALTER INDEX " + def
		if m.up.is(catalog.Table, catalog.Other) {
			sql = "ALTER TABLE " + def
		}
	default:
		sql = def
	}
	return append([]string{sql}, then...)
}

func (p *planner) tableBody(m *match) string {
	var columns []string
	for _, c := range p.columns(m) {
		columns = append(columns, "\n    "+p.columnClause(c))
	}
	body := " (" + strings.Join(columns, ",") + "\n)"
	if m.want.Has(catalog.Partitioned) {
		body += " PARTITION BY " + m.want.Definition
	}
	return body
}

func (m *match) adding(constraint string) string {
	table := m.up.sqlName()
	if m.want.Has(catalog.IndexDefinition) {
		table = "TABLE ONLY " + m.up.ref()
	}
	return "ALTER " + table + " ADD CONSTRAINT " + schema.QuoteIdent(m.want.Name) + " " + constraint
}
