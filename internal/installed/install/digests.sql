-- Selects a digest of each installed object, by its description. It calls none of Healer's functions, and has no OID
-- that a dump or pg_upgrade would change.
WITH own(schema) AS (SELECT to_regnamespace('healer_ddl')::oid),
agents AS (
	SELECT grantee FROM pg_proc, aclexplode(proacl)
	WHERE proname = 'state' AND pronamespace = (TABLE own) AND grantee NOT IN (0, proowner)),
objects(object, definition, owner, acl) AS (
	SELECT 'schema healer_ddl', '', nspowner, nspacl FROM pg_namespace WHERE oid = (TABLE own)
	UNION ALL SELECT 'function ' || proname, concat(prosecdef, proconfig, provolatile, proisstrict, pronargs,
		-- these have a node's data for a body
		CASE WHEN proname !~ '^(settings|followed|reserved_roles|recorded_event_triggers)$' THEN prosrc END),
		proowner, coalesce(proacl, acldefault('f', proowner))
	FROM pg_depend JOIN pg_proc p ON (p.tableoid, p.oid) = (classid, objid)
	WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, (TABLE own)) AND proname NOT IN ('same_text', 'text_hash')
	UNION ALL SELECT part.* FROM pg_depend JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid), LATERAL (
		SELECT 'relation ' || relname, concat(relkind, relchecks, relrowsecurity,
			CASE relname WHEN 'journal' THEN relreplident = 'n' ELSE relpersistence = 'u' END,
			ARRAY(SELECT concat(attname, atttypid, attacl) FROM pg_attribute WHERE attrelid = c.oid ORDER BY attnum),
			(SELECT ROW(seqincrement, seqmin, seqmax, seqcycle) FROM pg_sequence WHERE seqrelid = c.oid),
			(SELECT count(DISTINCT concat(indkey, indisunique)) FROM pg_index WHERE indrelid = c.oid),
			(SELECT count(*) FROM pg_rewrite WHERE ev_class = c.oid)), NULL::oid, NULL::aclitem[]
		UNION ALL SELECT 'privileges on ' || relname, '', relowner, relacl WHERE relname <> 'journal'
		UNION ALL SELECT 'triggers on ' || relname, concat(tgname, tgtype, tgenabled, tgqual, tginitdeferred,
			(SELECT proname FROM pg_proc WHERE oid = tgfoid AND pronamespace = relnamespace)), NULL, NULL
		FROM pg_trigger WHERE tgrelid = c.oid AND tgname <> 'repack_trigger') part
	WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, (TABLE own))
	UNION ALL SELECT 'event trigger ' || evtname, concat(evtevent, evttags, evtenabled, proname), NULL, NULL
	FROM pg_event_trigger JOIN pg_proc p ON p.oid = evtfoid
	WHERE starts_with(evtname, '_healer_ddl_') AND evtevent <> 'login'),
described(object, description) AS (
	SELECT object, concat(definition, owner IN (SELECT oid FROM pg_roles WHERE rolsuper), ARRAY(
		SELECT concat(privilege_type, bool_or(grantee = 0), count(*) FILTER (WHERE grantee NOT IN (TABLE agents)),
			-- Healer may have several roles, and lose one
			array_agg(grantee) @> ARRAY(TABLE agents))
		FROM aclexplode(nullif(acl, '{}'))
		WHERE grantee <> owner AND (privilege_type <> 'SELECT' OR grantee = 0)
			-- a later statement of healer grants gives these
			AND NOT (object ~ ' (role_changes|role_secrets|follow_roles|lock_roles)$' AND grantee IN (TABLE agents))
		GROUP BY privilege_type ORDER BY 1)) COLLATE "C"
	FROM objects)
SELECT coalesce(jsonb_object_agg(object, left(digest, 8)), '{}')
FROM (
	SELECT object, md5(string_agg(description, '' ORDER BY description)) FROM described GROUP BY object
) d(object, digest)
