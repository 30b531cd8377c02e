package catalog

import (
	"strings"

	"healer/internal/sql/schema"
)

// Each query selects class, oid, sub, parent_class, parent and parent_sub, then kind, name, definition and shape (for
// Object.Shape, a hash that a rename does not change). Any further column is a Setting, or a Fact if its name begins with "+".
// The queries run with an empty search_path. They must work on every supported version, so newer catalog columns are read through
// to_jsonb.

const (
	// userSchemas selects all schemas except PostgreSQL's (including temporary ones), Healer's, and those of pglogical and Spock.
	userSchemas = `(SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|` + FillHelper + `)' AND nspname NOT IN ('information_schema', 'pglogical', 'spock', '` + schema.JournalSchema + `'))`
	// firstUserOID is the lowest OID that initdb does not assign.
	firstUserOID = "16384"
	// NotNullHelper is the name prefix of the temporary check constraints that are validated before SET NOT NULL.
	NotNullHelper = "healer_not_null_"
	// FillHelper is the name prefix of the schemas and triggers that exist while a new column is being filled.
	FillHelper = "healer_fill_"
)

func ident(class, oid string) string { return "'" + class + "'::regclass::oid, " + oid + ", 0, " }

func inSchema(class, oid, namespace string) string {
	return ident(class, oid) + ident("pg_namespace", namespace)
}

// isUserObject is the SQL condition that an object is in a user schema, and is not part of an extension or of another object.
func isUserObject(class, oid, namespace string) string {
	return namespace + " IN " + userSchemas + " AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = '" + class +
		"'::regclass AND d.objid = " + oid + " AND d.objsubid = 0 AND d.deptype IN ('e', 'i'))"
}

func shape(values string) string { return "hashtextextended(ROW(" + values + ")::text, 0)" }

func owner(role string) string { return ", pg_get_userbyid(" + role + ") AS owner" }

// grants selects an object's privileges, without the owner's own. The full set of table privileges is reduced to ALL, so that
// versions compare equal: PostgreSQL 17 added MAINTAIN.
func grants(acl, role string) string {
	return `, CASE WHEN ` + acl + ` IS NOT NULL THEN (SELECT jsonb_object_agg(CASE g.grantee WHEN 0 THEN '' ELSE pg_get_userbyid(g.grantee) END,
	CASE WHEN g.list - 'MAINTAIN' = '["DELETE", "INSERT", "REFERENCES", "SELECT", "TRIGGER", "TRUNCATE", "UPDATE"]' THEN '["ALL"]'
	WHEN g.list - 'MAINTAIN*' = '["DELETE*", "INSERT*", "REFERENCES*", "SELECT*", "TRIGGER*", "TRUNCATE*", "UPDATE*"]' THEN '["ALL*"]' ELSE g.list END)
	FROM (SELECT grantee, jsonb_agg(p ORDER BY p COLLATE "C") AS list FROM (
		SELECT grantee, privilege_type || CASE WHEN bool_or(is_grantable) THEN '*' ELSE '' END AS p
		FROM aclexplode(CASE WHEN cardinality(` + acl + `) > 0 THEN ` + acl + ` END) WHERE grantee <> ` + role + ` GROUP BY grantee, privilege_type) e GROUP BY grantee) g) END AS grants`
}

// renounced selects Renounced for the relation c. It leaves out MAINTAIN, so that versions compare equal.
const renounced = `, CASE WHEN c.relacl IS NOT NULL THEN (SELECT string_agg(privilege_type, ', ' ORDER BY privilege_type COLLATE "C")
	FROM aclexplode(acldefault('r', c.relowner)) WHERE privilege_type <> 'MAINTAIN' AND privilege_type NOT IN (
		SELECT privilege_type FROM aclexplode(CASE WHEN cardinality(c.relacl) > 0 THEN c.relacl END) WHERE grantee = c.relowner)) END AS "` + string(Renounced) + `"`

func options(list string) string {
	return `, (SELECT jsonb_agg(o ORDER BY o COLLATE "C") FROM unnest(` + list + `) o) AS options`
}

func flag(condition, name string) string {
	return ", CASE WHEN " + condition + ` THEN 'yes' END AS "` + name + `"`
}

// lasting is the condition that none of these types is temporary. An object that uses one is dropped with that session.
func lasting(types string) string {
	return "NOT EXISTS (SELECT FROM pg_type y WHERE y.oid = ANY (" + types + ") AND pg_is_other_temp_schema(y.typnamespace) OFFSET 0)"
}

func collate(collation, usual string) string {
	return "CASE WHEN " + collation + " <> " + usual + " THEN ' COLLATE ' || " + collation + "::regcollation::text ELSE '' END"
}

func firing(state string) string {
	return ", CASE " + state + " WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' END AS firing"
}

func objectQueries(stale selection) []string {
	return append(append(typeQueries(), relationQueries(stale)...), partQueries(stale)...)
}

// typeQueries select the objects that are neither relations nor parts of one, such as columns or constraints.
func typeQueries() []string {
	types := inSchema("pg_type", "t.oid", "t.typnamespace")
	ofType := owner("t.typowner") + grants("coalesce(t.typacl, acldefault('T', t.typowner))", "t.typowner") +
		" FROM pg_type t WHERE " + isUserObject("pg_type", "t.oid", "t.typnamespace")
	return []string{
		"SELECT " + ident("pg_namespace", "n.oid") + "0, 0, 0, 'schema', n.nspname, '', ''" + owner("n.nspowner") + grants("n.nspacl", "n.nspowner") +
			" FROM pg_namespace n WHERE " + isUserObject("pg_namespace", "n.oid", "n.oid") + " ORDER BY n.nspname",
		"SELECT " + ident("pg_extension", "e.oid") + `0, 0, 0, 'extension', e.extname, e.extnamespace::regnamespace::text, e.extnamespace,
	pg_get_userbyid(e.extowner) AS "+creator", (
		SELECT jsonb_agg(jsonb_build_object('schema', n.nspname, 'table', c.relname) ORDER BY n.nspname, c.relname)
		FROM pg_depend d JOIN pg_class c ON c.oid = d.objid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE (d.refclassid, d.refobjid, d.classid, d.deptype) = (e.tableoid, e.oid, c.tableoid, 'e') AND c.relkind IN ('r', 'p')) AS "+tables"
FROM pg_extension e WHERE e.extname NOT IN ('plpgsql', 'pglogical', 'spock') ORDER BY e.extname`,
		"SELECT " + inSchema("pg_collation", "c.oid", "c.collnamespace") + `'collation', c.collname, concat_ws(', ',
	'provider = ' || CASE c.collprovider WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
	'locale = ' || quote_literal(coalesce(j ->> 'colllocale', j ->> 'colliculocale')), 'rules = ' || quote_literal(j ->> 'collicurules'),
	'lc_collate = ' || quote_literal(c.collcollate), 'lc_ctype = ' || quote_literal(c.collctype), 'deterministic = ' || c.collisdeterministic), c.oid` +
			owner("c.collowner") + " FROM pg_collation c, to_jsonb(c) j WHERE c.oid >= " + firstUserOID + " AND " + isUserObject("pg_collation", "c.oid", "c.collnamespace"),
		"SELECT " + types + "'enum', t.typname, '', ''" + ofType + " AND t.typtype = 'e' ORDER BY t.typname",
		"SELECT " + ident("pg_enum", "e.oid") + ident("pg_type", "e.enumtypid") + "'enum value', e.enumlabel, '', '' FROM pg_enum e ORDER BY e.enumsortorder",
		"SELECT " + types + "'domain', t.typname, format_type(t.typbasetype, t.typtypmod) || " +
			collate("t.typcollation", "(SELECT typcollation FROM pg_type WHERE oid = t.typbasetype)") + `, t.oid, pg_get_expr(t.typdefaultbin, 0) AS "default"` +
			flag("t.typnotnull", "not null") + ofType + " AND t.typtype = 'd' AND " + lasting("ARRAY[t.typbasetype]") + " ORDER BY t.typname",
		"SELECT " + types + `'type', t.typname, a.list, a.shape` + strings.Replace(ofType, " FROM pg_type t ", ` FROM pg_type t, LATERAL (
	SELECT string_agg(format('%I %s', a.attname, format_type(a.atttypid, a.atttypmod)) || `+collate("a.attcollation", "y.typcollation")+`, ', ' ORDER BY a.attnum) AS list,
		sum(`+shape("a.attname, a.attnum, a.atttypid, a.atttypmod, a.attcollation")+`) AS shape
	FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid WHERE a.attrelid = t.typrelid AND a.attnum > 0) a `, 1) + " AND t.typtype = 'c' ORDER BY t.typname",
		"SELECT " + inSchema("pg_proc", "p.oid", "p.pronamespace") + "'function', p.proname, rtrim(pg_get_functiondef(p.oid), E'\\n'), " +
			shape("to_jsonb(p) - '{proname,pronamespace,proowner,proacl}'::text[]") + `, oidvectortypes(p.proargtypes) AS args, p.prokind AS "+variety",
	concat(pg_get_function_identity_arguments(p.oid), ' ', p.pronargdefaults, ' ', p.prokind, ' ', pg_get_function_result(p.oid)) AS "+signature"` +
			owner("p.proowner") + grants("coalesce(p.proacl, acldefault('f', p.proowner))", "p.proowner") +
			" FROM pg_proc p WHERE p.oid >= " + firstUserOID + " AND p.prokind <> 'a' AND " + lasting("p.proargtypes::oid[] || p.prorettype") + " AND " +
			isUserObject("pg_proc", "p.oid", "p.pronamespace") + " ORDER BY p.proname, p.oid",
		otherQuery(),
	}
}

// otherQuery selects the objects of kind Other. They have no parent, because their names are schema-qualified.
func otherQuery() string {
	var parts []string
	for _, c := range []struct{ class, owner, condition, definition string }{
		{"pg_proc", "proowner", "prokind = 'a'", "(SELECT ROW(aggtransfn, aggfinalfn, aggtranstype::regtype, agginitval)::text FROM pg_aggregate WHERE aggfnoid = x.oid)"},
		{"pg_type", "typowner", "typtype IN ('b', 'r') AND typarray <> 0", "(SELECT rngsubtype::regtype::text FROM pg_range WHERE rngtypid = x.oid)"},
		{"pg_class", "relowner", "relkind = 'f'", "(SELECT string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', ' ORDER BY attname) FROM pg_attribute WHERE attrelid = x.oid AND attnum > 0 AND NOT attisdropped)"},
		{"pg_operator", "oprowner", "true", "oprcode::text"},
		{"pg_cast", "NULL", "true", "ROW(castfunc::regprocedure, castcontext, castmethod)::text"},
		{"pg_opclass", "opcowner", "true", "opcintype::regtype::text"},
		{"pg_conversion", "conowner", "true", "conproc::text"},
		{"pg_ts_config", "cfgowner", "true", "(SELECT string_agg(ROW(maptokentype, mapdict::regdictionary)::text, '' ORDER BY maptokentype, mapseqno) FROM pg_ts_config_map WHERE mapcfg = x.oid)"},
		{"pg_ts_dict", "dictowner", "true", "dictinitoption"},
		{"pg_event_trigger", "evtowner", "evtname !~ '^_" + schema.JournalSchema + "_'", "ROW(evtevent, evtfoid::regproc, evtenabled, evttags)::text"},
		{"pg_foreign_server", "srvowner", "true", "''"},
		{"pg_default_acl", "NULL", "true", `(SELECT string_agg(regexp_replace(a::text, '=([^=/]*)m\*?([^=/]*)/', '=\1\2/'), ',' ORDER BY a::text COLLATE "C") FROM unnest(defaclacl) a)`},
	} {
		parts = append(parts, "SELECT '"+c.class+"'::regclass::oid, x.oid, "+c.owner+"::oid, "+c.definition+" FROM "+c.class+" x WHERE x.oid >= "+firstUserOID+" AND "+c.condition)
	}
	return `SELECT o.class, o.oid, 0, 0, 0, 0, 'other', i.type || ' ' || i.identity, o.definition, md5(o.definition)` + owner("o.owner") + ` FROM (SELECT * FROM (` +
		strings.Join(parts, " UNION ALL ") + `) o(class, oid, owner, definition)
WHERE NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = o.class AND d.objid = o.oid AND d.deptype IN ('e', 'i')) OFFSET 0) o,
pg_identify_object(o.class, o.oid, 0) i WHERE i.schema IS NULL OR i.schema !~ '^pg_' ORDER BY 8`
}

// relationQueries select tables, views, sequences and columns. From PostgreSQL 17 on, a partition's column only mirrors the
// identity property of its parent, so it is left out.
func relationQueries(stale selection) []string {
	relations := inSchema("pg_class", "c.oid", "c.relnamespace")
	common := owner("c.relowner") + grants("c.relacl", "c.relowner") + options("c.reloptions")
	mine := isUserObject("pg_class", "c.oid", "c.relnamespace")
	ofColumn := ` JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.refclassid = d.classid AND d.refobjsubid > 0`
	numbers := `, format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement, s.seqmin, s.seqmax, s.seqstart, s.seqcache,
	CASE WHEN NOT s.seqcycle THEN 'NO ' END) AS "+numbers"`
	columnType := "format_type(a.atttypid, a.atttypmod) || " + collate("a.attcollation", "y.typcollation")
	return []string{
		"SELECT " + relations + "'sequence', c.relname, format_type(s.seqtypid, NULL), s.seqtypid" + common + numbers + flag("c.relpersistence = 'u'", "unlogged") +
			" FROM pg_class c JOIN pg_sequence s ON s.seqrelid = c.oid WHERE " + mine + " ORDER BY c.relname",
		"SELECT " + ident("pg_class", "c.oid") + "d.refclassid, d.refobjid, d.refobjsubid, 'sequence', c.relname, '', ''" + grants("c.relacl", "c.relowner") + numbers +
			flag("true", "+of identity") + " FROM pg_class c JOIN pg_sequence s ON s.seqrelid = c.oid" + ofColumn + " WHERE d.deptype = 'i'",
		"SELECT " + ident("pg_sequence", "c.oid") + ident("pg_class", "c.oid") + `'owning column', '', format('%s.%I', d.refobjid::regclass, a.attname), ` +
			shape("d.refobjid, d.refobjsubid") + ` FROM pg_class c` + ofColumn + ` JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
WHERE c.relkind = 'S' AND d.deptype = 'a'`,
		"SELECT " + relations + "'table', c.relname, CASE c.relkind WHEN 'p' THEN pg_get_partkeydef(c.oid) END, c.oid" + common +
			`, CASE c.relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING'
	WHEN 'i' THEN coalesce((SELECT 'USING INDEX' FROM pg_index WHERE indrelid = c.oid AND indisreplident), 'NOTHING') END AS "replica identity", c.relfilenode AS "+file"` +
			flag("c.relpersistence = 'u' AND c.relkind = 'r'", "unlogged") + flag("c.relrowsecurity", "row security") + flag("c.relforcerowsecurity", "forced row security") +
			flag("c.relkind = 'p'", "+partitioned") + " FROM pg_class c WHERE c.relkind IN ('r', 'p') AND " + mine + " ORDER BY c.relname",
		"SELECT " + relations + "CASE c.relkind WHEN 'v' THEN 'view' ELSE 'materialized view' END, c.relname, rtrim(pg_get_viewdef(c.oid), ';'), " +
			"(SELECT " + shape("ev_action, ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid ORDER BY attnum)") + " FROM pg_rewrite WHERE ev_class = c.oid AND rulename = '_RETURN')" + common + renounced + flag("NOT c.relispopulated", "unpopulated") +
			`, (SELECT string_agg(format('%I %s %s;', attname, format_type(atttypid, atttypmod), attcollation::regcollation), '' ORDER BY attnum)
	FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) AS "+signature" FROM pg_class c WHERE c.relkind IN ('v', 'm') AND ` + mine + " ORDER BY c.relname",
		"SELECT 'pg_class'::regclass::oid, c.oid, a.attnum, " + ident("pg_class", "c.oid") + "'column', a.attname, " + columnType + ` || CASE WHEN a.attgenerated = '' THEN '' ELSE
	' GENERATED ALWAYS AS (' || pg_get_expr(f.adbin, f.adrelid) || CASE a.attgenerated WHEN 's' THEN ') STORED' ELSE ') VIRTUAL' END END, ` +
			shape("a.atttypid, a.atttypmod, a.attcollation, f.adbin") + grants("a.attacl", "c.relowner") + flag("a.attnotnull AND n.convalidated IS NOT FALSE", "not null") + `,
	CASE WHEN NOT c.relispartition OR current_setting('server_version_num')::int < 170000 THEN CASE a.attidentity WHEN 'a' THEN 'ALWAYS' WHEN 'd' THEN 'BY DEFAULT' END END AS identity,
	nullif(a.attstattarget, -1) AS "statistics target", CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END AS compression,
	CASE nullif(a.attstorage, y.typstorage) WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' WHEN 'x' THEN 'EXTENDED' END AS storage,
	` + columnType + ` AS "+type", format_type(a.atttypid, -1) AS "+bare type", a.attgenerated AS "+variety", a.attmissingval::text AS "+missing",
	n.conname AS "+not null name"` + flag("a.attinhcount > 0", "+inherited") + `
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped JOIN pg_type y ON y.oid = a.atttypid
LEFT JOIN pg_attrdef f ON f.adrelid = c.oid AND f.adnum = a.attnum AND a.attgenerated <> ''
LEFT JOIN pg_constraint n ON n.conrelid = c.oid AND n.contype = 'n' AND n.conkey[1] = a.attnum
WHERE c.relkind IN ('r', 'p') AND c.relnamespace IN ` + userSchemas + " AND" + stale("c.oid") + " ORDER BY c.oid, a.attnum",
		"SELECT " + ident("pg_attrdef", "f.oid") + "'pg_class'::regclass::oid, c.oid, f.adnum, 'default', '', pg_get_expr(f.adbin, f.adrelid), " + shape("f.adbin") + `
FROM pg_attrdef f JOIN pg_class c ON c.oid = f.adrelid JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = f.adnum
WHERE a.attgenerated = '' AND c.relkind IN ('r', 'p') AND c.relnamespace IN ` + userSchemas + " AND" + stale("c.oid"),
	}
}

// partQueries select the remaining parts of relations. They omit constraints and triggers that the server adds by itself, and the
// temporary ones of Healer.
func partQueries(stale selection) []string {
	of := func(class, oid string) string { return ident(class, oid) + ident("pg_class", "c.oid") }
	visible := " c.relnamespace IN " + userSchemas + " AND" + stale("c.oid")
	indexShape := "i.indkey, i.indclass, i.indcollation, i.indoption, i.indexprs, i.indpred, i.indisunique, i.indnullsnotdistinct, i.indnkeyatts, x.reloptions"
	identity := `, CASE WHEN i.indisreplident THEN 'USING INDEX' END AS "replica identity"` + flag("i.indisclustered", "clustered")
	constraintOf := func(index string) string {
		return "(SELECT oid FROM pg_constraint WHERE conrelid = (SELECT indrelid FROM pg_index WHERE indexrelid = " + index + ") AND conindid = " + index + " AND contype IN ('p', 'u', 'x'))"
	}
	return []string{
		"SELECT " + ident("pg_constraint", "k.oid") + `CASE k.conrelid WHEN 0 THEN 'pg_type' ELSE 'pg_class' END::regclass::oid, greatest(k.conrelid, k.contypid), 0,
	'constraint', k.conname, regexp_replace(pg_get_constraintdef(k.oid), ' NOT VALID$', ''), ` +
			shape("k.contype, k.condeferrable, k.condeferred, k.conkey, k.confrelid, k.confkey, k.confupdtype, k.confdeltype, k.confmatchtype, k.confdelsetcols, k.conexclop, "+
				"k.conbin, k.connoinherit, j -> 'conenforced', "+indexShape) + identity + flag("NOT k.convalidated AND j ->> 'conenforced' IS DISTINCT FROM 'false'", "not valid") +
			flag("k.coninhcount > 0", "+inherited") + `, k.contype AS "+variety", pg_get_indexdef(i.indexrelid) AS "+index"
FROM pg_constraint k CROSS JOIN to_jsonb(k) j LEFT JOIN pg_index i ON i.indexrelid = k.conindid AND k.contype <> 'f' LEFT JOIN pg_class x ON x.oid = i.indexrelid
WHERE k.contype IN ('c', 'f', 'p', 'u', 'x') AND k.connamespace IN ` + userSchemas + ` AND NOT starts_with(k.conname, '` + NotNullHelper + `')
	AND (k.conrelid = 0 OR` + stale("k.conrelid") + `) AND (k.conparentid = 0 OR k.conrelid <> (SELECT conrelid FROM pg_constraint WHERE oid = k.conparentid)) ORDER BY k.conname`,
		"SELECT " + of("pg_class", "x.oid") + "'index', x.relname, pg_get_indexdef(x.oid), " + shape(indexShape) + identity + flag("NOT i.indisvalid AND x.relkind = 'i'", "not valid") + `
FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid JOIN pg_class c ON c.oid = i.indrelid
WHERE` + visible + ` AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = x.oid AND contype IN ('p', 'u', 'x')) ORDER BY x.relname`,
		"SELECT " + ident("pg_inherits", "c.oid") + `CASE WHEN k.oid IS NULL THEN 'pg_class' ELSE 'pg_constraint' END::regclass::oid, coalesce(k.oid, c.oid), 0, 'partition', '',
	concat_ws(' ', h.inhparent::regclass::text, 'ATTACH PARTITION', c.oid::regclass::text, pg_get_expr(c.relpartbound, 0)), ` + shape("h.inhparent, c.relpartbound") + `,
	h.inhparent AS needs FROM pg_inherits h JOIN pg_class c ON c.oid = h.inhrelid LEFT JOIN pg_index i ON i.indexrelid = c.oid,
	LATERAL (SELECT ` + constraintOf("c.oid") + ` AS oid) k WHERE c.relispartition AND c.relnamespace IN ` + userSchemas + " AND" + stale("coalesce(i.indrelid, c.oid)"),
		"SELECT " + of("pg_inherits", "c.oid") + `'other', 'inheritance of table ' || c.oid::regclass::text, string_agg(h.inhparent::regclass::text, ', ' ORDER BY h.inhseqno),
	sum(h.inhparent::bigint) FROM pg_inherits h JOIN pg_class c ON c.oid = h.inhrelid WHERE NOT c.relispartition AND` + visible + " GROUP BY c.oid",
		"SELECT " + of("pg_trigger", "t.oid") + "'trigger', t.tgname, pg_get_triggerdef(t.oid), " + shape("to_jsonb(t) - '{oid,tgname,tgenabled}'::text[]") + firing("t.tgenabled") +
			" FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid WHERE NOT t.tgisinternal AND t.tgparentid = 0 AND NOT starts_with(t.tgname, 'healer_skip_copy_')" +
			" AND t.tgname !~ '^" + FillHelper + "' AND" + visible + " ORDER BY t.tgname",
		"SELECT " + of("pg_policy", "p.oid") + `'policy', p.polname, concat('AS ', CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
	' FOR ', CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
	' TO ', (SELECT string_agg(CASE r WHEN 0 THEN 'PUBLIC' ELSE r::regrole::text END, ', ' ORDER BY pg_get_userbyid(r)) FROM unnest(p.polroles) r),
	' USING (' || pg_get_expr(p.polqual, c.oid) || ')', ' WITH CHECK (' || pg_get_expr(p.polwithcheck, c.oid) || ')'), ` +
			shape("p.polpermissive, p.polcmd, p.polroles, p.polqual, p.polwithcheck") + " FROM pg_policy p JOIN pg_class c ON c.oid = p.polrelid WHERE" + visible + " ORDER BY p.polname",
		"SELECT " + of("pg_rewrite", "r.oid") + "'rule', r.rulename, rtrim(pg_get_ruledef(r.oid), ';'), " + shape("r.ev_type, r.is_instead, r.ev_qual, r.ev_action") + firing("r.ev_enabled") +
			" FROM pg_rewrite r JOIN pg_class c ON c.oid = r.ev_class WHERE r.rulename <> '_RETURN' AND" + visible + " ORDER BY r.rulename",
		"SELECT " + inSchema("pg_statistic_ext", "s.oid", "s.stxnamespace") + "'statistics', s.stxname, pg_get_statisticsobjdef(s.oid), " + shape("s.stxrelid, s.stxkeys, s.stxkind, s.stxexprs") +
			owner("s.stxowner") + " FROM pg_statistic_ext s WHERE s.stxnamespace IN " + userSchemas + " ORDER BY s.stxname",
	}
}

const (
	// An extension's comment is installed with it and differs between its versions, so it is left out.
	commentsQuery = `SELECT classoid, objoid, objsubid, description FROM pg_description
WHERE (objoid >= ` + firstUserOID + ` OR classoid = 'pg_namespace'::regclass) AND classoid <> 'pg_extension'::regclass`
	dependenciesQuery = `SELECT classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype FROM pg_depend
WHERE objid >= ` + firstUserOID + ` AND refobjid >= ` + firstUserOID + ` AND deptype IN ('n', 'a', 'i', 'e')`
	serverQuery = `SELECT (SELECT system_identifier FROM pg_control_system()) || '/' || oid, current_setting('server_version_num')::int / 10000,
	(SELECT jsonb_agg(DISTINCT CASE e.grantee WHEN 0 THEN '' ELSE pg_get_userbyid(e.grantee) END)
		FROM pg_default_acl a, aclexplode(CASE WHEN cardinality(a.defaclacl) > 0 THEN a.defaclacl END) e)
FROM pg_database WHERE datname = current_database()`
)
