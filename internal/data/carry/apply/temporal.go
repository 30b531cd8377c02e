package apply

import (
	"strings"

	"healer/internal/sql/schema"
)

// insertTemporal is insert for a key WITHOUT OVERLAPS, which ON CONFLICT DO UPDATE does not support. Only
// a row with an equal key is the same row; one that merely overlaps violates the constraint.
func (c *Change) insertTemporal(r Rule) *Statement {
	s := &Statement{}
	var names, values, sets, guards []string
	for i, col := range c.Table.Columns {
		if !c.writes(i) {
			continue
		}
		name, value := schema.QuoteIdent(col.Name), s.param(false, i)+"::"+col.Type
		names, values = append(names, name), append(values, value)
		if col.GeneratedAlways {
			guards = append(guards, identityGuard(col.Name, value))
		} else {
			sets = append(sets, name+" = "+value)
		}
	}
	table, key := c.Table.Tab.Only()+" AS t", strings.Join(c.where(s), " AND ")
	s.sql = "WITH was AS MATERIALIZED (SELECT FROM " + table + " WHERE " + key + "), " +
		"added AS (INSERT INTO " + c.Table.Tab.SQL() + " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " +
		strings.Join(values, ", ") + " WHERE NOT EXISTS (SELECT FROM was) RETURNING 1)"
	if c.Table.Tab.HasReplicaIdentity {
		s.sql += ", replaced AS (UPDATE " + table + " SET " + strings.Join(sets, ", ") + " WHERE " + key +
			conditions(" AND ", s.over(c.Kind, r), guards...) + " RETURNING 1) SELECT FROM replaced UNION ALL"
	}
	s.sql += " SELECT FROM added"
	return s
}
