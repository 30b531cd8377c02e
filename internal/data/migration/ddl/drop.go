package ddl

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/schema"
)

// dependentsFirst calls drop for the chosen objects, each after those that depend on it.
func (p *planner) dependentsFirst(chosen func(*match) bool, drop func(*match)) {
	seen := map[*match]bool{}
	var visit func(*match)
	visit = func(m *match) {
		if seen[m] {
			return
		}
		seen[m] = true
		for _, d := range p.dependents[m] {
			for d.up != nil && d.up != m && d.up.action == remove && !d.up.is(catalog.Schema) && !p.early[d] {
				d = d.up // it is dropped along with its parent
			}
			if chosen(d) {
				visit(d)
			}
		}
		drop(m)
	}
	for _, m := range p.all {
		if chosen(m) {
			visit(m)
		}
	}
}

func (p *planner) dropEarly() {
	detached := func(m *match) bool { return p.early[m] && m.is(catalog.Attachment) && m.up.is(catalog.Table) }
	drop := func(m *match) {
		if !p.dropsImplicitly(m) {
			p.emit(m, Change{Stage: Shape, Op: Remove, SQL: p.dropping(m)})
		}
	}
	p.dependentsFirst(detached, drop)
	p.dependentsFirst(func(m *match) bool { return p.early[m] && !detached(m) }, drop)
	for _, m := range p.all {
		switch {
		case !m.is(catalog.Column) || m.have == nil || p.early[m]:
		case m.have.Settings[catalog.Identity] != "":
			if slices.Contains(m.settings, catalog.Identity) && m.want.Settings[catalog.Identity] == "" {
				p.emit(m, Change{Stage: Shape, Op: Alter, SQL: []string{m.altering() + " DROP IDENTITY"}})
			}
		case m.action == remove && m.up.action != remove && m.have.Settings[catalog.NotNull] != "" && !p.inherits(m) && !p.keepsDefault(m):
			// Rows in the new layout have no value for this column.
			p.emit(m, Change{Stage: Shape, Op: Alter, SQL: []string{m.altering() + " DROP NOT NULL"}})
			continue
		}
		if m.is(catalog.Column) && m.action == remove && !p.early[m] && !p.inherits(m) {
			p.freeNotNullName(m)
		}
	}
}

// freeNotNullName renames the NOT NULL constraint of a column that will be dropped, if another column's constraint needs the
// name.
func (p *planner) freeNotNullName(column *match) {
	name := column.have.Facts[catalog.NotNullName]
	if name != "" && slices.ContainsFunc(p.below[column.up], func(c *match) bool { return c.want != nil && c.want.Facts[catalog.NotNullName] == name }) {
		sql := fmt.Sprintf("ALTER TABLE %s RENAME CONSTRAINT %s TO %snot_null_%d", column.up.ref(), schema.QuoteIdent(name), AsidePrefix, column.have.ID.Sub)
		p.emit(column, Change{Stage: Shape, Op: Alter, SQL: []string{sql}})
	}
}

// keepsDefault reports whether a column that will be dropped still gets a default in all new rows, in whichever partition.
func (p *planner) keepsDefault(column *match) bool {
	d := p.child(column, catalog.Default, p.ofHave)
	return d != nil && !p.early[d] && !column.up.have.Has(catalog.Partitioned)
}

// lingering returns the columns that a table keeps only until the stage Drop.
func (p *planner) lingering(table *match) []*match {
	return slices.DeleteFunc(slices.Clone(p.below[table]), func(c *match) bool { return !c.is(catalog.Column) || c.action != remove || p.early[c] })
}

// presentType returns a column's type on the target, under the name that the type has by now.
func (p *planner) presentType(column *match) string {
	name := column.have.Facts[catalog.Type]
	for _, n := range p.ofHave.needs(column) {
		if n.is(catalog.Enum, catalog.Domain, catalog.Composite) {
			if strings.Contains(name, "[]") {
				return n.ref() + "[]"
			}
			return n.ref()
		}
	}
	return name
}

// dropsImplicitly reports whether the server drops a partition's object automatically with the parent's object.
func (p *planner) dropsImplicitly(m *match) bool {
	if m.is(catalog.Column) && !p.early[m] && p.isBeingAttached(m.up) {
		parent := p.attachedTo(p.child(m.up, catalog.Attachment, p.ofWant), p.ofWant)
		return slices.ContainsFunc(p.lingering(parent), func(c *match) bool { return c.name == m.name })
	}
	if m.is(catalog.Index, catalog.Constraint, catalog.Column) {
		return p.staysAttached(m.up) && (m.have.Has(catalog.Inherited) || p.child(m, catalog.Attachment, p.ofHave) != nil) || p.inherits(m)
	}
	return false
}

func (p *planner) dropLate() {
	inherited := p.droppedWithParents()
	p.dependentsFirst(func(m *match) bool { return m.action == remove && !p.early[m] }, func(m *match) {
		if m.up != nil && m.up.action == remove && !m.up.is(catalog.Schema) || m.have.Has(catalog.OfIdentity) || p.dropsImplicitly(m) {
			return
		}
		c := Change{Stage: Drop, Op: Remove, SQL: p.dropping(m)}
		if table := m.within(catalog.Table); m.is(catalog.Column) || m == table && !m.have.Has(catalog.Partitioned) {
			c.Destructive, c.Dropped = true, Dropped{Schema: table.up.name, Table: table.name}
			if m != table {
				c.Dropped.Column = m.name
				for _, t := range slices.Concat(inherited[m.have.Name], p.joining(table)) {
					c.Along = append(c.Along, Dropped{t.up.name, t.name, m.name})
				}
			}
		}
		if m.have.Has(catalog.Partitioned) { // with publish_via_partition_root, replicated rows carry this name
			c.Along = []Dropped{{Schema: m.up.name, Table: m.name}}
		}
		if m.have.Has(catalog.Tables) {
			_ = json.Unmarshal([]byte(m.have.Facts[catalog.Tables]), &c.Along) // the server generated this JSON
		}
		if a := p.child(m, catalog.Attachment, p.ofHave); m.is(catalog.Table) && p.staysAttached(m) && p.isReferenced(p.attachedTo(a, p.ofHave)) {
			c.SQL = append(p.dropping(a), c.SQL...)
		}
		p.emit(m, c)
	})
}

// droppedWithParents returns the tables that lose a column together with their parent, keyed by the column's current name.
func (p *planner) droppedWithParents() map[string][]*match {
	out := map[string][]*match{}
	for _, m := range p.all {
		if m.action == remove && m.is(catalog.Column) && !p.early[m] && p.inherits(m) {
			out[m.have.Name] = append(out[m.have.Name], m.up)
		}
	}
	return out
}

// joining returns the table's new partitions, at any depth. They temporarily have its dropped columns: see addLingeringColumns.
func (p *planner) joining(table *match) (out []*match) {
	for _, t := range p.partitions[table] {
		out = append(out, p.joining(t)...)
		if p.isBeingAttached(t) {
			out = append(out, t)
		}
	}
	return out
}

// isReferenced reports whether a foreign key references a table. If so, its partitions must be detached before they can be
// dropped.
func (p *planner) isReferenced(table *match) bool {
	return slices.ContainsFunc(p.below[table], func(c *match) bool {
		return slices.ContainsFunc(p.dependents[c], func(d *match) bool { return d.isForeignKey() && d.up != table })
	})
}

func (p *planner) dropping(m *match) []string {
	var sql string
	switch m.have.Kind {
	case catalog.Other, catalog.EnumValue:
		return nil
	case catalog.Column:
		sql = "ALTER TABLE " + m.up.ref() + " DROP COLUMN " + m.ref()
	case catalog.Constraint:
		sql = "ALTER " + m.up.sqlName() + " DROP CONSTRAINT " + m.ref()
	case catalog.Default:
		sql = m.up.alteringOnly() + " DROP DEFAULT"
	case catalog.OwnedBy:
		sql = "ALTER " + m.up.sqlName() + " OWNED BY NONE"
	case catalog.Attachment:
		parent := p.attachedTo(m, p.ofHave)
		if parent == nil || !parent.is(catalog.Table) {
			return nil
		}
		sql = "ALTER TABLE " + parent.ref() + " DETACH PARTITION " + m.up.ref()
	default:
		sql = "DROP " + m.sqlName()
	}
	return []string{sql}
}
