-- The boundary: what any role but a superuser may use. Whatever is not listed here is revoked.

-- The roles that can dump the database. pg_dump fails unless they can read Healer's tables and sequences too.
CREATE OR REPLACE FUNCTION healer_ddl.dumping_roles() RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	WITH tables AS (
		SELECT c.oid FROM pg_class c
		WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'
			AND relnamespace <> 'healer_ddl'::regnamespace AND NOT has_table_privilege('public', c.oid, 'SELECT')
			AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))),
	readers AS (
		SELECT r.oid FROM pg_roles r
		WHERE (rolname = 'pg_database_owner'
				OR EXISTS (TABLE tables) AND NOT pg_has_role(r.oid, 'pg_read_all_data', 'USAGE'))
			AND NOT EXISTS (SELECT FROM tables t WHERE NOT healer_ddl.may_read(r.oid, t.oid)))
	SELECT r.oid FROM readers r
	WHERE NOT EXISTS (SELECT FROM readers g WHERE g.oid <> r.oid AND pg_has_role(r.oid, g.oid, 'USAGE'))
$$;

-- The grantee 0 is PUBLIC. An optional privilege is left if it is there: roles.follow needs those.
CREATE OR REPLACE FUNCTION healer_ddl.wanted_privileges(agents oid[])
RETURNS TABLE (name text, privilege text, grantee oid, optional boolean) LANGUAGE sql STABLE AS $$
	SELECT name, privilege, grantee, optional FROM (VALUES
		('{healer_ddl}'::text[], 'USAGE', '{0}'::oid[], false),
		-- It is empty to every reader, and a subscriber's first copy reads it.
		('{journal}', 'SELECT', '{0}', false),
		('{lock_table, lock_elsewhere, restore_command, receiving, filling, staged_rows, lacks_record}',
			'EXECUTE', '{0}', false),
		('{state, configure, publish, subscribe, receive_tables, pin_triggers, tidy, uninstall,
			exempt_workers, restart_workers, fit_workers, skip, end_readers, record_event_triggers, skip_oids,
			login_state, fit_login_trigger, renew_permit, revoke_permit, end_shut_out, misordered, order_tables,
			wants_record, record_order,
			await_migrations, answer_migration, note_contention, twin,
			send_passes, steer_gates, keep_gates, close_gate}',
			'EXECUTE', agents, false),
		('{role_secrets, lock_roles, follow_roles}', 'EXECUTE', agents, true),
		('{role_changes}', 'INSERT', agents, true),
		(ARRAY(
				SELECT relname::text FROM pg_class
				WHERE relnamespace = 'healer_ddl'::regnamespace AND relname <> 'journal'),
			'SELECT', ARRAY(SELECT healer_ddl.dumping_roles()), false)
	) w(names, privilege, grantees, optional), unnest(names) name, unnest(grantees) grantee
$$;

CREATE OR REPLACE FUNCTION healer_ddl.installed_objects()
RETURNS TABLE (kind text, name name, identity text, owner oid, acl aclitem[]) LANGUAGE sql STABLE AS $$
	SELECT 'SCHEMA', nspname, 'healer_ddl', nspowner, nspacl FROM pg_namespace WHERE nspname = 'healer_ddl'
	UNION ALL SELECT 'ROUTINE', proname, oid::regprocedure::text, proowner, coalesce(proacl, acldefault('f', proowner))
	FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace
	UNION ALL
	SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relname, oid::regclass::text, relowner, relacl
	FROM pg_class WHERE relnamespace = 'healer_ddl'::regnamespace AND relkind IN ('r', 'S')
$$;

-- An earlier role of Healer's keeps its privileges, so that agents can change over one at a time. A damaged object has
-- lost its optional privileges if it was made anew, so a role that has the others gets these back.
CREATE OR REPLACE FUNCTION healer_ddl.fit_privileges(agent name, damaged jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	agents oid[] := quote_ident(agent)::regrole::oid || ARRAY(
		SELECT grantee FROM pg_proc, aclexplode(proacl) WHERE oid = 'healer_ddl.state'::regproc
			AND has_function_privilege(nullif(grantee, 0), 'pg_replication_origin_create(text)', 'EXECUTE'));
	command text;
BEGIN
	FOR command IN
		SELECT format('ALTER %s %s OWNER TO CURRENT_USER', kind, identity) FROM healer_ddl.installed_objects()
		WHERE kind <> 'TABLE' AND owner NOT IN (SELECT oid FROM pg_roles WHERE rolsuper)
	LOOP
		EXECUTE command;
	END LOOP;
	FOR command IN
		WITH objects AS MATERIALIZED (SELECT * FROM healer_ddl.installed_objects()),
		wanted AS (
			SELECT DISTINCT kind, identity, privilege, grantee, optional,
				damaged ?| ARRAY['function ' || name, 'relation ' || name] AS mended
			FROM objects JOIN healer_ddl.wanted_privileges(agents) USING (name)
			WHERE grantee <> owner AND (kind = 'ROUTINE') = (privilege = 'EXECUTE')),
		present AS (
			SELECT kind, identity, privilege_type AS privilege, grantee, grantor
			FROM objects, aclexplode(nullif(acl, '{}'))
			WHERE grantee <> owner AND NOT (name = 'journal' AND grantee = ANY (agents))),
		trusted AS (SELECT grantee FROM wanted JOIN present USING (kind, identity, privilege, grantee) WHERE optional)
		SELECT format(
			CASE WHEN grantor IS NULL THEN 'GRANT %s ON %s %s TO %s' ELSE 'REVOKE %s ON %s %s FROM %s CASCADE' END,
			privilege, kind, string_agg(identity, ', '), coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
		FROM wanted FULL JOIN present USING (kind, identity, privilege, grantee)
		WHERE optional IS NULL OR grantor IS NULL AND (NOT optional OR mended AND grantee IN (TABLE trusted))
		GROUP BY kind, privilege, grantee, grantor
	LOOP
		EXECUTE command;
	END LOOP;
END $$;
