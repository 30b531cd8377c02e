package catalog

import (
	"strconv"
	"strings"

	"healer/internal/sql/db"
)

// Most of the time of reading a schema goes into generating the SQL definitions of table parts: columns, indexes, constraints and
// so on. So these are reused from the previous snapshot, unless their catalog rows have been written since, or something that
// their definitions might mention has been renamed.

// stamps are hashes of the catalog contents from which the definitions of columns, indexes and other parts of tables were
// generated.
type stamps struct {
	// relations has, for each table and view, a hash of the catalog rows that describe its parts.
	relations map[uint32]string
	// names has a hash of every name that can appear in a definition.
	names map[ID]int64
}

// reading is what one Read keeps so that the next one can reuse it.
type reading struct {
	// whole is the complete snapshot, including the objects that Without removes.
	whole *Snapshot
	ties  ties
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
		rows = append(rows, "SELECT "+c[1]+", "+xminHash+" FROM "+c[0])
	}
	return "SELECT relation, sum(hash) FROM (" + strings.Join(rows, " UNION ALL ") + `) r(relation, hash)
WHERE relation IN (SELECT oid FROM pg_class WHERE relkind IN ('r', 'p', 'f', 'v', 'm') AND relnamespace IN ` + userSchemas + ") GROUP BY relation"
}

// namesQuery selects a hash of each name. It omits row types and array types, whose names follow from other objects. The hash
// also covers a composite type's number of attributes, because its constants are printed with all of them, and a type's storage,
// because a column's storage is printed only if it differs from that.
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

// renamed reports whether any object has been renamed. Dropped objects do not count, because PostgreSQL has also dropped or
// changed whatever referred to them.
func (s stamps) renamed(now stamps) bool {
	for id, name := range s.names {
		if present, exists := now.names[id]; exists && present != name {
			return true
		}
	}
	return false
}

// keep returns copies of the table parts that are still up to date, and selects the relations whose parts must be read again.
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
			delete(kept, o.Parent.OID) // a query is printed differently once its tables get new columns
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

// selection returns an SQL condition that is true if a relation's parts must be read. relation is an expression for its OID.
type selection func(relation string) string

func everything(string) string { return " true" }
