package catalog

import (
	"strconv"
	"strings"

	"healer/internal/data/server/db"
)

// To print the parts of tables is most of the cost of a reading. So they are kept from the last reading, unless their own
// rows in the catalogs were written since, or something was renamed that their definitions might name.

// stamps say from what the parts of tables were printed.
type stamps struct {
	// relations has a hash of the rows that describe the parts of each table and view.
	relations map[uint32]string
	// names has a hash of each name that a definition can have in it.
	names map[ID]int64
}

// reading is what the next one goes on from.
type reading struct {
	// whole also has what Without leaves out.
	whole *Snapshot
	stamps
}

func relationStampsQuery() string {
	var rows []string
	for _, c := range [][2]string{
		{"pg_class", "oid"},
		{"pg_attrdef", "adrelid"},
		{"pg_constraint", "conrelid"},
		{"pg_index", "indrelid"},
		{"pg_inherits", "inhrelid"},
		{"pg_trigger", "tgrelid"},
		{"pg_policy", "polrelid"},
		{"pg_rewrite", "ev_class"},
		{"pg_attribute WHERE attnum > 0", "attrelid"},
		{"(SELECT indrelid, c.xmin FROM pg_index JOIN pg_class c ON c.oid = indexrelid) i", "indrelid"},
	} {
		rows = append(rows, "SELECT "+c[1]+", "+written+" FROM "+c[0])
	}
	return "SELECT relation, sum(hash) FROM (" + strings.Join(rows, " UNION ALL ") + `) r(relation, hash)
WHERE relation IN (SELECT oid FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm') AND relnamespace IN ` + userSchemas + ") GROUP BY relation"
}

// namesQuery leaves out row types and arrays, which are named after something else. A constant of a composite type is
// printed with all attributes, and a column's storage as far as it departs from that of its type.
func namesQuery() string {
	const users = "oid >= " + firstUserOID
	rows := []string{
		"SELECT tableoid, attrelid, attnum, hashtextextended(attname::text, 0) FROM pg_attribute WHERE NOT attisdropped AND " + userColumns,
		"SELECT 'pg_authid'::regclass::oid, oid, 0, hashtextextended(rolname::text, 0) FROM pg_roles",
	}
	for _, c := range [][4]string{
		{"pg_class", "relname || CASE relkind WHEN 'c' THEN '/' || relnatts ELSE '' END", "relnamespace", userRelations},
		{"pg_type", "typname || typstorage::text", "typnamespace", users + " AND typrelid = 0 AND typarray <> 0"},
		{"pg_namespace", "nspname", "0", "true"},
		{"pg_enum", "enumlabel", "0", users},
		{"pg_proc", "proname", "pronamespace", users},
		{"pg_collation", "collname", "collnamespace", users},
		{"pg_operator", "oprname", "oprnamespace", users},
		{"pg_opclass", "opcname", "opcnamespace", users},
		{"pg_ts_config", "cfgname", "cfgnamespace", users},
		{"pg_ts_dict", "dictname", "dictnamespace", users},
	} {
		rows = append(rows, "SELECT tableoid, oid, 0, hashtextextended(("+c[1]+")::text, "+c[2]+"::bigint) FROM "+c[0]+" WHERE "+c[3])
	}
	return strings.Join(rows, " UNION ALL ")
}

func (p *parser) stamps(relations, names db.Rows) stamps {
	s := stamps{relations: make(map[uint32]string, len(relations)), names: make(map[ID]int64, len(names))}
	for _, r := range relations {
		s.relations[uint32(p.number(r[0], 33))] = string(r[1]) //nolint:gosec // an oid
	}
	for _, r := range names {
		s.names[p.id(r)] = p.number(r[3], 64)
	}
	return s
}

// renamed reports whether something has another name now. What is gone does not count: PostgreSQL has dropped or changed
// whatever named it.
func (s stamps) renamed(now stamps) bool {
	for id, name := range s.names {
		if present, exists := now.names[id]; exists && present != name {
			return true
		}
	}
	return false
}

// keep returns copies of the parts that would be printed as they were, and says of which relations they have to be printed.
func (r *reading) keep(now stamps) (parts []*Object, stale selection) {
	if r == nil || r.renamed(now) {
		return nil, everything
	}
	kept := make(map[uint32]bool, len(now.relations))
	for _, o := range r.whole.Objects {
		switch {
		case o.Kind == Table:
			kept[o.ID.OID] = r.relations[o.ID.OID] == now.relations[o.ID.OID]
		case o.Kind == Rule, o.Kind == Policy && strings.Contains(o.Definition, "SELECT"):
			delete(kept, o.Parent.OID) // a query is printed differently when the tables in it get columns
		}
	}
	for _, o := range r.whole.Objects {
		if t := o.Up.Within(Table); t != nil && kept[t.ID.OID] && o.Kind != Sequence {
			part := *o
			parts = append(parts, &part)
		}
	}
	var oids []string
	for oid := range now.relations {
		if !kept[oid] {
			oids = append(oids, strconv.FormatUint(uint64(oid), 10))
		}
	}
	return parts, func(relation string) string {
		return " " + relation + " = ANY ('{" + strings.Join(oids, ",") + "}'::oid[])"
	}
}

// selection returns the condition that the parts of the relation with some OID are read.
type selection func(relation string) string

func everything(string) string { return " true" }
