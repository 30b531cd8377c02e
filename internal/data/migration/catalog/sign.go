package catalog

import "strings"

const (
	// xminHash is a hash of the ID of the transaction that wrote a catalog row.
	xminHash = "hashint8extended(xmin::text::bigint, 0)"
	// userRelations and userColumns are conditions for rows of pg_class and of pg_attribute.
	userRelations = "oid >= " + firstUserOID + " AND relpersistence <> 't' AND relnamespace <> 'pg_toast'::regnamespace"
	userColumns   = "attnum > 0 AND attrelid IN (SELECT oid FROM pg_class WHERE oid >= " + firstUserOID + " AND relpersistence <> 't' AND relkind IN ('r', 'p', 'v', 'm', 'c', 'f'))"
)

// hashedCatalogs lists the catalogs that a snapshot depends on. Each entry has the catalog's name, the hash expression for a row,
// and the condition for the rows that count. pg_class is hashed by content instead of by xmin, because TRUNCATE and VACUUM FULL
// update it without changing the schema.
func hashedCatalogs() [][3]string {
	const (
		users   = "oid >= " + firstUserOID
		lasting = " NOT IN (SELECT oid FROM pg_class WHERE relpersistence = 't')"
	)
	of := func(relation string) string { return relation + " >= " + firstUserOID + " AND " + relation + lasting }
	all := [][3]string{
		{
			"pg_class", shape("oid, relname, relnamespace, relowner, relacl, reloptions, relreplident, relpersistence, relrowsecurity, relforcerowsecurity, relispopulated"),
			userRelations,
		},
		{"pg_attribute", xminHash, userColumns},
		{"pg_namespace", xminHash, "nspname !~ '^pg_'"},
		{"pg_type", xminHash, users + " AND typnamespace IN " + userSchemas},
		{"pg_proc", xminHash, users + " AND pronamespace IN " + userSchemas},
		{"pg_constraint", xminHash, users + " AND connamespace IN " + userSchemas},
		{"pg_attrdef", xminHash, of("adrelid")},
		{"pg_index", xminHash, "indrelid IN (SELECT oid FROM pg_class WHERE " + users + " AND relpersistence <> 't' AND relkind <> 't')"},
		{"pg_inherits", xminHash, of("inhrelid")},
		{"pg_sequence", xminHash, of("seqrelid")},
		{"pg_trigger", xminHash, of("tgrelid")},
		{"pg_rewrite", xminHash, of("ev_class")},
		{"pg_description", xminHash, of("objoid") + " OR classoid = 'pg_namespace'::regclass"},
		{"pg_ts_config_map", xminHash, "mapcfg >= " + firstUserOID},
	}
	for _, name := range strings.Fields(`pg_enum pg_policy pg_extension pg_collation pg_statistic_ext pg_operator pg_cast pg_opclass pg_conversion
		pg_ts_config pg_ts_dict pg_event_trigger pg_foreign_server pg_default_acl`) {
		all = append(all, [3]string{name, xminHash, users})
	}
	return all
}

// Sign returns an SQL expression for a hash of the schema, which changes as soon as the schema does. It scans the catalogs, but
// prints no definition and locks no table. Temporary tables, ANALYZE and TRUNCATE do not affect it.
func Sign() string {
	parts := []string{"(SELECT system_identifier FROM pg_control_system())", "(SELECT sum(" + shape("oid, rolname") + ") FROM pg_roles)"}
	for _, c := range hashedCatalogs() {
		parts = append(parts, "(SELECT sum("+c[1]+") FROM "+c[0]+" WHERE "+c[2]+")")
	}
	// Such a table ceases to stay on its node when it is published. Without any, the hash is that of earlier releases.
	unreplicated := "(SELECT sum(" + shape("oid") + ") FROM (" + unreplicatedQuery + ") u)"
	return "md5(concat(ROW(" + strings.Join(parts, ", ") + "), " + unreplicated + "))"
}

// Activity returns an SQL expression for the number of catalog rows written, according to the cumulative statistics. Its cost
// does not depend on the size of the schema, and while it stays the same there is little reason to compute Sign. It can lag: a
// session reports its writes when it ends or within ten seconds of becoming idle, and never if track_counts is off.
func Activity() string {
	names := []string{"pg_authid", "pg_publication", "pg_publication_rel", "pg_publication_namespace"}
	for _, c := range hashedCatalogs() {
		names = append(names, c[0])
	}
	return `(SELECT pg_catalog.sum(pg_catalog.pg_stat_get_tuples_inserted(c) + pg_catalog.pg_stat_get_tuples_updated(c) + pg_catalog.pg_stat_get_tuples_deleted(c))
FROM pg_catalog.unnest('{pg_catalog.` + strings.Join(names, ",pg_catalog.") + `}'::pg_catalog.regclass[]) c)`
}
