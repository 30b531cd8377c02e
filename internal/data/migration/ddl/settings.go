package ddl

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/migration/catalog"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// adjust alters the settings in which the object differs from the origin's version. is has its state at that point of the plan.
func (p *planner) adjust(m *match, settings []catalog.Setting, is *catalog.Object) {
	for _, s := range settings {
		want := m.want.Settings[s]
		if is.Settings[s] == want {
			continue
		}
		c := Change{Stage: m.stage, Op: Alter, SQL: p.setting(m, s, is), Rewrites: s == catalog.Unlogged}
		switch {
		case s == catalog.NotNull && want != "" && m.is(catalog.Column):
			p.require(m)
			continue
		case s == catalog.Identity:
			c.Stage = p.requiredStage(m)
		case s == catalog.NotValid && p.inherits(m):
			continue
		case s == catalog.NotValid, s == catalog.Unpopulated && want == "":
			c.Stage = Build
		case s == catalog.ReplicaIdentity && !m.is(catalog.Table):
			for _, column := range p.ofWant.needs(m) {
				if column.is(catalog.Column) {
					c.Stage = max(c.Stage, p.requiredStage(column))
				}
			}
		}
		if s == catalog.Owner {
			m.owner = want
		}
		p.emit(m, c)
	}
}

// setting returns the statements that give an object the origin's value of a setting.
func (p *planner) setting(m *match, s catalog.Setting, is *catalog.Object) []string {
	want := m.want.Settings[s]
	either := func(set, unset string) string {
		if want != "" {
			return set
		}
		return unset
	}
	var sql string
	switch s {
	case catalog.Owner:
		if !p.isOwned(m) {
			sql = "ALTER " + m.sqlName() + " OWNER TO " + schema.QuoteIdent(want)
		}
	case catalog.Comment:
		sql = "COMMENT ON " + m.sqlName() + " IS " + either(db.QuoteLiteral(want), "NULL")
	case catalog.Grants:
		return granting(m, is.Settings[s], want)
	case catalog.Renounced:
		return renouncing(m, is.Settings[s], want)
	case catalog.Options:
		return optionsSetting(m, is)
	case catalog.Unlogged:
		sql = "ALTER " + m.sqlName() + " SET " + either("UNLOGGED", "LOGGED")
	case catalog.RowSecurity:
		sql = "ALTER " + m.sqlName() + either(" ENABLE", " DISABLE") + " ROW LEVEL SECURITY"
	case catalog.ForceRowSecurity:
		sql = "ALTER " + m.sqlName() + either("", " NO") + " FORCE ROW LEVEL SECURITY"
	case catalog.ReplicaIdentity:
		sql = replicaIdentity(m)
	case catalog.Clustered:
		sql = p.clustering(m)
	case catalog.Firing:
		sql = "ALTER TABLE " + m.up.ref() + " " + cmp.Or(want, "ENABLE") + " " + strings.ToUpper(string(m.want.Kind)) + " " + m.ref()
	case catalog.NotValid:
		sql = either("", m.validating())
	case catalog.Unpopulated:
		sql = "REFRESH " + m.sqlName() + either(" WITH NO DATA", "")
	case catalog.DomainDefault:
		sql = "ALTER " + m.sqlName() + either(" SET DEFAULT "+want, " DROP DEFAULT")
	case catalog.NotNull:
		sql = "ALTER " + m.sqlName()
		if m.is(catalog.Column) {
			sql = m.altering()
		}
		sql += either(" SET", " DROP") + " NOT NULL"
	case catalog.Identity:
		if is.Settings[s] == "" {
			return append([]string{m.altering() + " ADD " + p.identityClause(m)}, p.afterIdentity(m)...)
		}
		sql = either(m.altering()+" SET GENERATED "+want, "")
	case catalog.StatisticsTarget:
		sql = m.alteringOnly() + " SET STATISTICS " + cmp.Or(want, "-1")
	case catalog.Storage:
		sql = m.alteringOnly() + " SET STORAGE " + cmp.Or(want, "DEFAULT")
	case catalog.Compression:
		sql = m.alteringOnly() + " SET COMPRESSION " + cmp.Or(want, "default")
	}
	if sql == "" {
		return nil
	}
	return []string{sql}
}

// replicaIdentity returns the statement that sets a table's replica identity. For USING INDEX it belongs to the index's match,
// not to the table's.
func replicaIdentity(m *match) string {
	want := m.want.Settings[catalog.ReplicaIdentity]
	switch {
	case m.is(catalog.Table) && want != "USING INDEX":
		return "ALTER " + m.sqlName() + " REPLICA IDENTITY " + cmp.Or(want, "DEFAULT")
	case !m.is(catalog.Table) && want != "":
		return "ALTER " + m.up.sqlName() + " REPLICA IDENTITY USING INDEX " + schema.QuoteIdent(m.name)
	}
	return ""
}

// clustering returns the statement that marks an index for CLUSTER, or none of its table. Marking one unmarks the others.
func (p *planner) clustering(m *match) string {
	marked := func(index *match) bool { return index.want != nil && index.want.Settings[catalog.Clustered] != "" }
	switch {
	case marked(m):
		return "ALTER " + m.up.sqlName() + " CLUSTER ON " + schema.QuoteIdent(m.name)
	case slices.ContainsFunc(p.below[m.up], marked):
		return ""
	}
	return "ALTER " + m.up.sqlName() + " SET WITHOUT CLUSTER"
}

// decode parses a setting that the server generated as JSON. An empty setting yields the zero value.
func decode[T any](text string) (v T) {
	_ = json.Unmarshal([]byte(text), &v)
	return v
}

func withOptions(o *catalog.Object) string {
	var all []string
	for _, option := range decode[[]string](o.Settings[catalog.Options]) {
		name, value, _ := strings.Cut(option, "=")
		all = append(all, schema.QuoteIdent(name)+" = "+db.QuoteLiteral(value))
	}
	if len(all) == 0 {
		return ""
	}
	return " WITH (" + strings.Join(all, ", ") + ")"
}

func optionsSetting(m *match, is *catalog.Object) (sql []string) {
	for _, option := range decode[[]string](is.Settings[catalog.Options]) {
		name, _, _ := strings.Cut(option, "=")
		sql = append(sql, "ALTER "+m.sqlName()+" RESET ("+schema.QuoteIdent(name)+")")
	}
	if list, ok := strings.CutPrefix(withOptions(m.want), " WITH"); ok {
		sql = append(sql, "ALTER "+m.sqlName()+" SET"+list)
	}
	return sql
}

type privileges = map[string][]string

// initialGrants returns the privileges that a new object may get on the target, by default or from ALTER DEFAULT PRIVILEGES.
func (p *planner) initialGrants(m *match) string {
	if !m.is(catalog.Schema, catalog.Table, catalog.View, catalog.MaterializedView, catalog.Sequence, catalog.Function, catalog.Enum, catalog.Domain, catalog.Composite) {
		return ""
	}
	all := privileges{}
	if m.is(catalog.Function) {
		all[""] = []string{"EXECUTE"}
	} else if m.is(catalog.Enum, catalog.Domain, catalog.Composite) {
		all[""] = []string{"USAGE"}
	}
	for _, role := range p.targetSchema.DefaultGrantees {
		all[role] = []string{"unknown"}
	}
	if len(p.targetSchema.DefaultGrantees) > 0 && all[""] != nil {
		all[""] = []string{"unknown"}
	}
	text, _ := json.Marshal(all) // cannot fail for strings
	return string(text)
}

// granting sets the privileges of each role for which they differ. The owner's own are left alone.
func granting(m *match, has, wants string) (sql []string) {
	have, want := decode[privileges](has), decode[privileges](wants)
	on, column := m.sqlName(), ""
	switch {
	case m.is(catalog.Column):
		on, column = "TABLE "+m.up.ref(), " ("+m.ref()+")"
	case m.is(catalog.View, catalog.MaterializedView):
		on = "TABLE " + m.ref()
	}
	roles := slices.Concat(slices.Collect(maps.Keys(have)), slices.Collect(maps.Keys(want)))
	slices.Sort(roles)
	for _, role := range slices.Compact(roles) {
		if slices.Equal(have[role], want[role]) || role == m.want.Owner() {
			continue
		}
		grantee := "PUBLIC"
		if role != "" {
			grantee = schema.QuoteIdent(role)
		}
		revoke, grant := privilegeChanges(have[role], want[role])
		for _, name := range revoke {
			sql = append(sql, "REVOKE "+name+column+" ON "+on+" FROM "+grantee)
		}
		for _, name := range grant {
			if name, passOn := strings.CutSuffix(name, "*"); passOn {
				sql = append(sql, "GRANT "+name+column+" ON "+on+" TO "+grantee+" WITH GRANT OPTION")
			} else {
				sql = append(sql, "GRANT "+name+column+" ON "+on+" TO "+grantee)
			}
		}
	}
	return sql
}

// renouncing sets the privileges that a view's owner lacks.
func renouncing(m *match, has, wants string) (sql []string) {
	owner := schema.QuoteIdent(m.owner)
	if has != "" {
		sql = append(sql, "GRANT "+has+" ON TABLE "+m.ref()+" TO "+owner)
	}
	if wants != "" {
		sql = append(sql, "REVOKE "+wants+" ON TABLE "+m.ref()+" FROM "+owner)
	}
	return sql
}

// privilegeChanges revokes as little as possible, because revoking a privilege on a table also revokes it on the columns.
func privilegeChanges(have, want []string) (revoke, grant []string) {
	if slices.ContainsFunc(have, func(name string) bool { return name == "unknown" || strings.HasPrefix(name, "ALL") }) {
		return []string{"ALL"}, want
	}
	for _, name := range have {
		if !slices.Contains(want, name) {
			revoke = append(revoke, strings.TrimSuffix(name, "*"))
		}
	}
	return revoke, slices.DeleteFunc(slices.Clone(want), func(name string) bool { return slices.Contains(have, name) })
}
