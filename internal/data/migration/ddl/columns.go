package ddl

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

func (m *match) altering() string { return "ALTER TABLE " + m.up.ref() + " ALTER COLUMN " + m.ref() }

func (m *match) alteringOnly() string {
	return "ALTER TABLE ONLY " + m.up.ref() + " ALTER COLUMN " + m.ref()
}

// columnClause returns the column definition for a table without rows.
func (p *planner) columnClause(m *match) string {
	clause := schema.QuoteIdent(m.want.Name) + " " + m.want.Definition
	if m.want.Settings[catalog.NotNull] != "" {
		clause += p.notNullName(m) + " NOT NULL"
	}
	if m.want.Settings[catalog.Identity] != "" {
		clause += " " + p.identityClause(m)
	}
	return clause
}

func (p *planner) notNullName(m *match) string {
	if name := m.want.Facts[catalog.NotNullName]; name != "" && p.targetSchema.Major >= 18 {
		return " CONSTRAINT " + schema.QuoteIdent(name)
	}
	return ""
}

func (p *planner) identityClause(m *match) string {
	clause := "GENERATED " + m.want.Settings[catalog.Identity] + " AS IDENTITY"
	if s := p.child(m, catalog.Sequence, p.ofWant); s != nil {
		name, _ := p.firstName(s)
		clause += " (SEQUENCE NAME " + name + " " + s.want.Facts[catalog.Numbers] + ")"
	}
	return clause
}

// afterIdentity returns the statements that must follow one that contains the identity clauses of these columns.
func (p *planner) afterIdentity(columns ...*match) (sql []string) {
	for _, c := range columns {
		if s := p.child(c, catalog.Sequence, p.ofWant); s != nil {
			_, then := p.firstName(s)
			sql = append(sql, then...)
		}
	}
	return sql
}

// addColumn adds a column to an existing table, and reports whether that has also taken care of NOT NULL. It avoids a table
// rewrite, except for a stored generated column. Existing rows get the value that they got on the node where the DDL ran
// (attmissingval), not that node's current default, which may have changed since.
func (p *planner) addColumn(m *match) (notNull bool) {
	if p.inherits(m) {
		parent := p.parentColumn(m)
		return parent == nil || parent.want.Settings[catalog.NotNull] != ""
	}
	c := Change{Stage: m.stage, Op: Create, Fill: p.fill(m), Rewrites: m.want.Facts[catalog.Variety] == "s"}
	c.FromOrigin = c.Fill == "" && !m.want.Has(catalog.Variety) && p.rewritten(m.up)
	c.Varies = p.varies(m, c.Fill)
	c.SQL = []string{"ALTER TABLE " + m.up.ref() + " ADD COLUMN " + m.ref() + " " + m.want.Definition}
	if c.Fill != "" {
		c.SQL[0] += " DEFAULT " + c.Fill
		if m.want.Settings[catalog.NotNull] != "" {
			c.SQL[0] += p.notNullName(m) + " NOT NULL"
		}
		c.SQL = append(c.SQL, m.altering()+" DROP DEFAULT")
	}
	p.emit(m, c)
	return c.Fill != ""
}

// varies reports whether a row that arrives without the new column would get a different value than the existing rows. If such a
// row cannot get any value, Healer applies it with the value of the existing rows.
func (p *planner) varies(column *match, fill string) bool {
	d := p.child(column, catalog.Default, p.ofWant)
	if d == nil {
		// A time value may come from DEFAULT now(), which gave later rows later times until that default was dropped.
		isTime := strings.HasPrefix(column.want.Facts[catalog.BareType], "time") || column.want.Facts[catalog.BareType] == "date"
		return column.want.Settings[catalog.Identity] != "" || fill != "" && (column.want.Settings[catalog.NotNull] == "" || isTime)
	}
	return literal(strings.TrimSuffix(d.want.Definition, "::"+column.want.Facts[catalog.BareType])) != fill
}

// literal quotes a constant in the same way as fill. Other expressions are returned unchanged.
func literal(expression string) string {
	if _, err := strconv.ParseFloat(expression, 64); err == nil {
		return db.QuoteLiteral(expression)
	}
	if expression == "true" || expression == "false" {
		return db.QuoteLiteral(expression[:1])
	}
	return expression
}

// fill returns the constant that a new column has in the rows that predate it; empty if the origin has no attmissingval for it.
func (p *planner) fill(m *match) string {
	for _, partition := range p.partitions[m.up] {
		if c := p.column(partition, m.want.Name); c != nil && p.fill(c) != "" {
			return p.fill(c)
		}
	}
	array := m.want.Facts[catalog.Missing]
	if len(array) < len("{x}") || m.want.Has(catalog.Variety) {
		return ""
	}
	value := array[1 : len(array)-1]
	if quoted, ok := strings.CutPrefix(value, `"`); ok {
		value = strings.NewReplacer(`\\`, `\`, `\"`, `"`).Replace(strings.TrimSuffix(quoted, `"`))
	}
	return db.QuoteLiteral(value)
}

// rewritten reports whether the origin may have computed new values for the rows of a table.
func (p *planner) rewritten(table *match) bool {
	return table.have != nil && (table.was == nil || p.origin.byName || table.was.Facts[catalog.File] != table.want.Facts[catalog.File]) ||
		slices.ContainsFunc(p.partitions[table], p.rewritten)
}

func (p *planner) retyped(m *match) bool {
	return m.have.Facts[catalog.Type] != m.want.Facts[catalog.Type] || rebound(m.have, m.want, p.ofHave, p.ofWant)
}

func (p *planner) redefineColumn(m *match) Change {
	c := Change{Stage: m.stage, Op: Alter}
	if p.inherits(m) {
		return c
	}
	expression := func(o *catalog.Object) string {
		e := strings.TrimPrefix(o.Definition, o.Facts[catalog.Type]+" GENERATED ALWAYS AS ")
		return e[:strings.LastIndexByte(e, ')')+1]
	}
	generated := m.want.Has(catalog.Variety)
	if m.have.Has(catalog.Variety) && !generated {
		c.SQL = append(c.SQL, m.altering()+" DROP EXPRESSION")
	}
	if p.retyped(m) {
		c.SQL = append(c.SQL, retyping(m))
		c.Rewrites = !widens(m.have, m.want)
		c.FromOrigin = !generated && p.rewritten(m.up)
	}
	if generated && !samePrint(expression(m.have), expression(m.want)) && p.targetSchema.Major >= 17 {
		c.SQL, c.Rewrites = append(c.SQL, m.altering()+" SET EXPRESSION AS "+expression(m.want)), true
	}
	return c
}

// retyping returns the ALTER COLUMN TYPE statement. It casts to the type without its modifier, because an explicit cast would
// silently truncate a value that is too long. User-defined types are cast through text, because a direct cast rarely exists.
func retyping(m *match) string {
	sql := m.altering() + " TYPE " + m.want.Facts[catalog.Type]
	from, to := m.have.Facts[catalog.BareType], m.want.Facts[catalog.BareType]
	switch {
	case m.want.Has(catalog.Variety), m.want.Settings[catalog.Identity] != "" && m.have.Settings[catalog.Identity] != "", widens(m.have, m.want):
		return sql
	case strings.Contains(from+to, "."):
		return sql + " USING " + m.ref() + "::text::" + to
	}
	return sql + " USING " + m.ref() + "::" + to
}

// Converting returns a copy of a column type change with a different USING expression, which using derives from the current one.
func (c Change) Converting(using func(cast string) string) Change {
	column := schema.QuoteIdent(c.To.Name)
	clause := " ALTER COLUMN " + column + " TYPE " + c.To.Facts[catalog.Type]
	c.SQL = slices.Clone(c.SQL)
	for i, sql := range c.SQL {
		if table, cast, found := strings.Cut(sql, clause); found {
			c.SQL[i] = table + clause + " USING " + using(cmp.Or(strings.TrimPrefix(cast, " USING "), column))
		}
	}
	return c
}

// sized matches the types whose size can grow without a rewrite.
var sized = regexp.MustCompile(`^(text|character varying|numeric|bit varying)(?:\((\d+)(,\d+)?\))?( COLLATE .*)?$`)

// widens reports whether every stored value of the first column is already valid in the second, so that no rewrite is needed.
func widens(from, to *catalog.Object) bool {
	a, b := sized.FindStringSubmatch(from.Facts[catalog.Type]), sized.FindStringSubmatch(to.Facts[catalog.Type])
	isText := func(name string) bool { return name == "text" || name == "character varying" }
	if a == nil || b == nil || a[4] != b[4] || a[1] != b[1] && !(isText(a[1]) && isText(b[1])) {
		return false
	}
	was, unlimited := strconv.Atoi(a[2])
	is, _ := strconv.Atoi(b[2])
	return b[2] == "" || unlimited == nil && was <= is && a[3] == b[3]
}

// requiredStage returns the stage in which a column can become NOT NULL, and so can get an identity.
func (p *planner) requiredStage(m *match) Stage {
	switch {
	case m.up.action == create, m.have != nil && m.have.Settings[catalog.NotNull] != "", p.isBeingAttached(m.up),
		slices.ContainsFunc(p.below[m.up], func(k *match) bool { return p.isUrgentKey(k) && slices.Contains(p.ofWant.needs(k), m) }):
		return m.stage
	}
	return Build
}

// require makes a column NOT NULL. Where possible it validates a check constraint first, so that SET NOT NULL needs no scan.
func (p *planner) require(m *match) {
	set := m.altering() + " SET NOT NULL"
	if name := p.notNullName(m); name != "" && !p.inherits(m) {
		set = "ALTER TABLE " + m.up.ref() + " ADD" + name + " NOT NULL " + m.ref()
	}
	if parent := p.parentColumn(m); p.inherits(m) && parent != nil && parent.want.Settings[catalog.NotNull] != "" {
		return
	}
	if p.requiredStage(m) == Shape {
		p.emit(m, Change{Stage: Shape, Op: Alter, SQL: []string{set}, Rewrites: true})
		return
	}
	// The helper constraint has the same name whichever node is the origin, so any run of a schema plan removes one that another
	// run left behind.
	table, helper := "ALTER TABLE "+m.up.ref(), fmt.Sprintf("%s%08x", catalog.NotNullHelper, crc32.ChecksumIEEE([]byte(m.want.Key())))
	remove := table + " DROP CONSTRAINT IF EXISTS " + helper
	for _, c := range []Change{
		{SQL: []string{remove, table + " ADD CONSTRAINT " + helper + " CHECK (" + m.ref() + " IS DISTINCT FROM NULL) NOT VALID"}},
		{SQL: []string{table + " VALIDATE CONSTRAINT " + helper}, Otherwise: []string{remove}},
		{SQL: []string{set, remove}},
	} {
		c.Stage, c.Op = Build, Alter
		p.emit(m, c)
	}
}
