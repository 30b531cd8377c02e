package survey

import "healer/internal/sql/schema"

// ofMeshSQL is true if the publication p is one of $1, which the other nodes subscribe to. While none is known, any may be meant for
// them. Healer's own publications repeat those of the mesh.
const ofMeshSQL = `coalesce(p.pubname = ANY ($1::text[]), p.pubname NOT IN ('healer', 'healer_inserts'))`

// serverSQL reads published tables without a usable key, publications that do not send every kind
// of change, whether Patroni is there, and features.
func serverSQL(version int) string {
	return `
SELECT json_build_object(
 'features', ` + featuresSQL(version) + `,
 'key_grants', ` + keyGrantsSQL + `,
 'keyless', (SELECT coalesce(json_agg(json_build_object('table', k.name, 'identity', k.ident) ORDER BY k.name), '[]') FROM (
  SELECT DISTINCT format('%I.%I', n.nspname, c.relname) AS name,
   CASE c.relreplident WHEN 'n' THEN 'nothing' WHEN 'i' THEN 'index' ELSE 'default' END AS ident
  FROM pg_catalog.pg_publication p
  CROSS JOIN LATERAL pg_catalog.pg_get_publication_tables(p.pubname::text) t
  JOIN pg_catalog.pg_class c ON c.oid = t.relid
  JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE ` + ofMeshSQL + ` AND (p.pubupdate OR p.pubdelete)
   AND NOT EXISTS (` + schema.IdentityKeySQL + `)) k),
 'row_security', (SELECT coalesce(json_agg(format('%I.%I', n.nspname, c.relname) ORDER BY c.oid), '[]')
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relrowsecurity AND c.relforcerowsecurity AND pg_catalog.row_security_active(c.oid)
   AND c.oid IN (SELECT srrelid FROM pg_catalog.pg_subscription_rel)),
 'role', current_user,
 'connections', (SELECT least(nullif(datconnlimit, -1), current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
  - coalesce(current_setting('reserved_connections', true)::int, 0)) FROM pg_catalog.pg_database WHERE datname = current_database()),
 'partial', (SELECT coalesce(json_agg(json_build_object('publication', p.pubname, 'leaves_out', concat_ws(', ',
   CASE WHEN NOT p.pubinsert THEN 'insert' END, CASE WHEN NOT p.pubupdate THEN 'update' END,
   CASE WHEN NOT p.pubdelete THEN 'delete' END, CASE WHEN NOT p.pubtruncate THEN 'truncate' END)) ORDER BY p.pubname), '[]')
  FROM pg_catalog.pg_publication p WHERE NOT (p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate)),
 'standby', EXISTS (SELECT FROM pg_catalog.pg_stat_replication r WHERE r.state = 'streaming'
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_slots s WHERE s.active_pid = r.pid AND s.slot_type = 'logical')),
 'patroni', EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE application_name LIKE 'Patroni%'))`
}

// featuresSQL is an SQL expression for health.Features. It names only columns that the version has, because
// a role without superuser may not read whole rows of pg_subscription.
func featuresSQL(version int) string {
	failover := "false"
	if version >= 170000 {
		failover = "s.subfailover"
	}
	names := func(what, from string) string {
		return `(SELECT coalesce(json_agg(` + what + ` ORDER BY ` + what + `), '[]') FROM ` + from + `)`
	}
	ours := ` AND s.subdbid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())`
	return `json_build_object(
 'failover', ` + names("s.subname", "pg_catalog.pg_subscription s WHERE "+failover+ours) + `,
 'binary', ` + names("s.subname", "pg_catalog.pg_subscription s WHERE s.subbinary"+ours) + `,
 'generated', ` + names("p.pubname", "pg_catalog.pg_publication p WHERE "+ofMeshSQL+" AND to_jsonb(p) ->> 'pubgencols' = 's'") + `,
 'columns', (SELECT coalesce(json_agg(c ORDER BY c."table", c.name), '[]') FROM (
  SELECT DISTINCT format('%I.%I', n.nspname, c.relname) AS "table", format('%I', a.attname) AS name, a.atttypid::regtype::text AS type
  FROM pg_catalog.pg_publication p
  CROSS JOIN LATERAL pg_catalog.pg_get_publication_tables(p.pubname::text) t
  JOIN pg_catalog.pg_class c ON c.oid = t.relid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
  WHERE ` + ofMeshSQL + ` AND a.atttypid IN ('interval'::regtype, 'jsonpath'::regtype)) c))`
}
