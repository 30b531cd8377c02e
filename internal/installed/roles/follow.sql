-- Roles and the settings of a database fire no event trigger, so the primary's agent compares them: see the Go package
-- roles. These functions make its changes.
-- They trust neither the agent nor a record, and allow only what role_change_allowed() lists.

-- Differs between a database and one into which its dump was loaded. Clones of a server share the first part.
CREATE OR REPLACE FUNCTION healer_ddl.home() RETURNS text LANGUAGE sql STABLE AS $$
	SELECT system_identifier || '/' || 'healer_ddl.home'::regproc::oid FROM pg_control_system()
$$;

-- followed() says which reading of a primary the node has taken, and has by OID the ids that its roles had there.
-- A dump carries it to servers where those OIDs are other roles, so it is empty anywhere but here.
CREATE OR REPLACE FUNCTION healer_ddl.set_followed(reading jsonb) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.run_own(format(
		'CREATE OR REPLACE FUNCTION healer_ddl.followed() RETURNS jsonb LANGUAGE sql STABLE AS %L',
		format('SELECT CASE healer_ddl.home() WHEN %L THEN %L ELSE ''{}'' END::pg_catalog.jsonb',
			healer_ddl.home(), reading)))
$$;

CREATE OR REPLACE FUNCTION healer_ddl.is_local_role(role name) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT role = ANY (healer_ddl.reserved_roles()) OR (healer_ddl.settings() -> 'local_roles' ? role) IS TRUE
		OR starts_with(role, 'healer_apply_')
$$;

-- A role that an apply worker has made has its id in a comment,
-- because the worker must not wait for an agent's transaction.
CREATE OR REPLACE FUNCTION healer_ddl.followed_ids() RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT coalesce(jsonb_object_agg(objoid, substr(description, 9)), '{}')
		|| coalesce(healer_ddl.followed() -> 'ids', '{}')
	FROM pg_shdescription WHERE classoid = 'pg_authid'::regclass AND description ~ '^healer: \S+/\d+$'
$$;

-- The roles that are superusers or may find a way to become one, with all their members. That is assumed of every
-- predefined role that is not listed: pg_read_all_data, for one, can read the superusers' hashes.
CREATE OR REPLACE FUNCTION healer_ddl.powerful_roles() RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	WITH RECURSIVE powerful(id) AS (
		SELECT oid FROM pg_authid WHERE rolsuper OR rolreplication OR starts_with(rolname, 'healer_apply_')
			OR oid < 16384 AND rolname NOT IN ('pg_monitor', 'pg_read_all_settings', 'pg_read_all_stats',
				'pg_stat_scan_tables', 'pg_signal_backend', 'pg_signal_autovacuum_worker', 'pg_checkpoint',
				'pg_maintain', 'pg_use_reserved_connections', 'pg_create_subscription')
		UNION SELECT refobjid FROM pg_shdepend WHERE deptype = 'a' AND refobjid >= 16384
			AND (classid = 'pg_parameter_acl'::regclass
				OR classid IN ('pg_proc'::regclass, 'pg_class'::regclass) AND objid < 16384)
		UNION SELECT member FROM pg_auth_members JOIN powerful ON roleid = id)
	TABLE powerful
$$;

-- The roles that are only compared.
CREATE OR REPLACE FUNCTION healer_ddl.guarded_roles() RETURNS oid[] LANGUAGE sql STABLE AS $$
	SELECT ARRAY(
		SELECT healer_ddl.powerful_roles()
		UNION SELECT oid FROM pg_authid WHERE healer_ddl.is_local_role(rolname))
$$;

-- Whether a role may be given a group or a privilege on the database.
CREATE OR REPLACE FUNCTION healer_ddl.is_grantee(role name) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM pg_authid WHERE rolname = role AND oid >= 16384 AND NOT rolsuper)
		AND NOT healer_ddl.is_local_role(role)
$$;

-- What only a superuser can read of the roles. A role gets a new version with each ALTER ROLE, even one that changes
-- nothing. The digest of a SCRAM hash hides its salt, so it does not help to guess the password; that of MD5 would.
CREATE OR REPLACE FUNCTION healer_ddl.role_secrets() RETURNS jsonb
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	SELECT healer_ddl.followed() || jsonb_build_object('ids', healer_ddl.followed_ids(),
		'versions', coalesce(jsonb_object_agg(rolname, a.xmin::text), '{}'),
		'passwords', jsonb_object_agg(rolname, hash) FILTER (WHERE guarded IS NULL),
		'digests', jsonb_object_agg(rolname, sha256(convert_to(hash, 'UTF8'))) FILTER (
			WHERE CASE WHEN guarded IS NULL OR rolreplication THEN false ELSE healer_ddl.is_grantee(rolname) END
				AND hash !~ '^md5'))
	FROM pg_authid a LEFT JOIN unnest(healer_ddl.guarded_roles()) guarded ON guarded = a.oid, concat(rolpassword) hash
	WHERE a.oid >= 16384
$$;

-- Makes other changes to roles wait until the transaction ends. Logins do not wait.
CREATE OR REPLACE FUNCTION healer_ddl.lock_roles() RETURNS void LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	LOCK pg_authid, pg_auth_members, pg_db_role_setting, pg_database IN SHARE ROW EXCLUSIVE MODE
$$;

-- The roles that a statement may name, without the local ones. Those that follow the primary have their id, the others
-- an empty one.
CREATE OR REPLACE FUNCTION healer_ddl.named_roles(sql text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
	words text := lower(replace(sql, '""', '"') COLLATE "C");
	client text := healer_ddl.client_role();
BEGIN
	RETURN (SELECT jsonb_object_agg(rolname, CASE WHEN rolsuper OR rolreplication THEN ''
			ELSE (SELECT system_identifier || ':' || healer_ddl.node_name() FROM pg_control_system()) || '/' || oid END)
		FROM pg_authid WHERE oid >= 16384 AND (strpos(words, lower(rolname)) > 0 OR rolname = client)
			AND healer_ddl.settings() -> 'local_roles' ? rolname IS NOT TRUE);
END $$;

-- Gives that name to the role with that id. A new one has no rights, and cannot log in. A role that was another one on
-- the same primary steps aside, until it gets its own new name or is dropped.
CREATE OR REPLACE FUNCTION healer_ddl.provide_role(role text, id text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	bearer oid := to_regrole(quote_ident(role));
	other text := nullif(healer_ddl.followed_ids() ->> bearer::text, id);
	former name;
BEGIN
	IF split_part(other, '/', 1) = split_part(id, '/', 1) AND bearer <> ALL (healer_ddl.guarded_roles()) THEN
		EXECUTE format('ALTER ROLE %I RENAME TO %I', role, 'healer_renamed_' || bearer);
	ELSIF bearer IS NOT NULL OR healer_ddl.is_local_role(role::name) THEN
		RETURN;
	END IF;
	SELECT rolname INTO former FROM jsonb_each_text(healer_ddl.followed_ids()) JOIN pg_authid ON oid = key::oid
	WHERE value = id;
	IF FOUND AND to_regrole(quote_ident(former)) <> ALL (healer_ddl.guarded_roles()) THEN
		EXECUTE format('ALTER ROLE %I RENAME TO %I', former, role);
	ELSE
		EXECUTE format('CREATE ROLE %1$I; COMMENT ON ROLE %1$I IS %2$L', role, 'healer: ' || id);
	END IF;
END $$;

-- Only a superuser's grant lets agents fill followed().
CREATE OR REPLACE FUNCTION healer_ddl.roles_follow() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.settings() @> '{"roles": true}' AND healer_ddl.followed() ? 'term'
$$;

-- Whether the session is that of one of Healer's roles. Any other owner of a subscription could feed it records of
-- its own.
CREATE OR REPLACE FUNCTION healer_ddl.applies_for_healer() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT has_function_privilege(session_user, 'healer_ddl.follow_roles(jsonb)', 'EXECUTE')
		OR healer_ddl.is_worker_role(healer_ddl.session_role())
$$;

-- Lets a recorded statement name a role that the agents have not copied yet.
CREATE OR REPLACE FUNCTION healer_ddl.provide_roles(r jsonb) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.provide_role(key, value) FROM jsonb_each_text(r -> 'roles')
	WHERE value <> '' AND healer_ddl.roles_follow() AND healer_ddl.applies_for_healer()
$$;

-- Whether an error is about one of a record's roles that this node lacks.
CREATE OR REPLACE FUNCTION healer_ddl.lacks_role(r jsonb, message text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (
		SELECT FROM jsonb_object_keys(r -> 'roles') role
		WHERE to_regrole(quote_ident(role)) IS NULL AND strpos(message, role) > 0)
$$;

-- Whether a parameter is one that any user may set, or that only limits or logs. One of a library that is not loaded
-- may be neither. Those that decide who may write would open or close a node behind the agents' back.
CREATE OR REPLACE FUNCTION healer_ddl.harmless_parameter(parameter text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT lower(parameter) ~ '^(temp_file_limit|deadlock_timeout|lc_messages|log_\w+|auto_explain\.\w+)$'
		OR coalesce(
			(SELECT context = 'user' AND name !~ 'transaction_read_only$'
				FROM pg_settings WHERE lower(name) = lower(parameter)),
			parameter ~ '\.' AND parameter !~* '^healer'
				AND lower(split_part(parameter, '.', 1)) NOT IN (SELECT name FROM pg_available_extensions))
$$;

-- SET quotes each item of these lists itself.
CREATE OR REPLACE FUNCTION healer_ddl.parameter_value(parameter text, value text) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
	SELECT coalesce(
		string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), lower(item[2]))), ', '),
		quote_literal(value))
	FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^\s,]+)', 'g') item
	WHERE parameter IN ('search_path', 'temp_tablespaces', 'local_preload_libraries')
$$;

-- The list of what Healer's role may change. An empty role stands for all. Their settings are limited to this database,
-- where its owner could make them too.
CREATE OR REPLACE FUNCTION healer_ddl.role_change_allowed(kind text, role name, name text, value text, guarded oid[])
RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT CASE kind
		WHEN 'role' THEN ordinary OR r.oid IS NULL AND NOT healer_ddl.is_local_role(role)
		WHEN 'attribute' THEN ordinary AND name IN (
			'LOGIN', 'INHERIT', 'CREATEDB', 'CREATEROLE', 'BYPASSRLS', 'CONNECTION LIMIT', 'VALID UNTIL', 'PASSWORD')
		WHEN 'membership' THEN grantee AND to_regrole(quote_ident(name)) <> ALL (guarded)
		WHEN 'privilege' THEN (grantee OR role = '') AND name IN ('CONNECT', 'CREATE', 'TEMPORARY')
		WHEN 'setting' THEN ordinary AND healer_ddl.harmless_parameter(name)
		WHEN 'database setting' THEN (ordinary OR role = '') AND healer_ddl.harmless_parameter(name)
		END IS TRUE
	FROM (SELECT) one LEFT JOIN pg_authid r ON rolname = role,
		LATERAL (SELECT r.oid >= 16384 AND r.oid <> ALL (guarded)) o(ordinary),
		LATERAL (SELECT healer_ddl.is_grantee(role) AND (value IS NOT NULL OR NOT rolreplication)) g(grantee)
$$;

-- The statement for an allowed change of the Go type roles.Change. A NULL value removes.
CREATE OR REPLACE FUNCTION healer_ddl.role_statement(kind text, role text, name text, grantor text, value text)
RETURNS text
LANGUAGE sql STABLE AS $$
	SELECT CASE
		WHEN kind = 'role' THEN format('DROP ROLE IF EXISTS %I', role)
		WHEN kind = 'attribute' AND name = 'CONNECTION LIMIT'
			THEN format('ALTER ROLE %I CONNECTION LIMIT %s', role, coalesce(substring(value FROM '^\d+$'), '-1'))
		WHEN kind = 'attribute' AND name = 'VALID UNTIL'
			THEN format('ALTER ROLE %I VALID UNTIL %L', role, coalesce(value, 'infinity'))
		WHEN kind = 'attribute' AND name = 'PASSWORD' THEN format('ALTER ROLE %I PASSWORD %L', role, nullif(value, ''))
		WHEN kind = 'attribute' THEN format('ALTER ROLE %I %s%s', role, CASE WHEN value IS NULL THEN 'NO' END, name)
		WHEN kind = 'membership' AND value IS NULL THEN format('REVOKE %I FROM %I %s CASCADE', name, role, granted)
		WHEN kind = 'membership' THEN format('GRANT %I TO %I WITH ADMIN %s, INHERIT %s, SET %s %s', name, role,
			(value ~ 'admin')::text, (value ~ 'inherit')::text, (value ~ 'set')::text, granted)
		WHEN kind = 'privilege' THEN format(CASE
			WHEN value IS NULL THEN 'REVOKE %s ON DATABASE %I FROM %s CASCADE'
			WHEN value = 'true' THEN 'GRANT %s ON DATABASE %I TO %s WITH GRANT OPTION'
			ELSE 'GRANT %1$s ON DATABASE %2$I TO %3$s; '
				'REVOKE GRANT OPTION FOR %1$s ON DATABASE %2$I FROM %3$s CASCADE'
			END, name, current_database(), coalesce(quoted, 'PUBLIC'))
		WHEN kind IN ('setting', 'database setting') THEN format('ALTER ROLE %s %s %s', coalesce(quoted, 'ALL'),
			CASE kind WHEN 'database setting' THEN format('IN DATABASE %I', current_database()) END,
			CASE
				WHEN value IS NULL THEN format('RESET %I', name)
				ELSE format('SET %I = %s', name, healer_ddl.parameter_value(name, value))
			END)
		END
	FROM (SELECT quote_ident(nullif(role, '')), 'GRANTED BY ' || quote_ident(nullif(grantor, ''))) q(quoted, granted)
$$;

-- Makes the changes that were copied to role_changes, and returns for each why it has failed, or an empty text. Nothing
-- is logged or counted meanwhile, because a statement may have a password's hash.
CREATE OR REPLACE FUNCTION healer_ddl.follow_roles(reading jsonb) RETURNS text[] LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET jit = off
SET log_min_messages = panic SET client_min_messages = error SET pg_stat_statements.track_utility = off AS $$
DECLARE
	guarded oid[] := healer_ddl.guarded_roles();
	failures text[] := '{}';
	c record;
	sql text;
BEGIN
	LOCK healer_ddl.role_changes IN SHARE UPDATE EXCLUSIVE MODE;
	IF reading -> 'term' < healer_ddl.followed() -> 'term' THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'this node already has the roles of a later primary';
	END IF;
	FOR c IN
		WITH taken AS (DELETE FROM healer_ddl.role_changes RETURNING changes)
		SELECT x.* FROM taken, jsonb_to_recordset(changes) x(kind text, role text, name text, grantor text, value text)
	LOOP
		BEGIN
			IF NOT healer_ddl.role_change_allowed(c.kind, c.role::name, c.name, c.value, guarded) THEN
				RAISE 'only a superuser may change that';
			ELSIF c.kind = 'role' AND c.value IS NOT NULL THEN
				PERFORM healer_ddl.provide_role(c.role, c.value);
			ELSE
				EXECUTE healer_ddl.role_statement(c.kind, c.role, c.name, c.grantor, c.value);
			END IF;
			failures := failures || ''::text;
		EXCEPTION
			-- without the statement
			WHEN query_canceled THEN RAISE query_canceled;
			WHEN lock_not_available OR deadlock_detected OR internal_error THEN
				IF c.kind <> 'role' OR c.value IS NOT NULL THEN
					-- the node must not count as up to date when it succeeds the primary
					RAISE lock_not_available USING
						MESSAGE = format('another transaction is changing role %I or its settings: %s',
							c.role, SQLERRM);
				END IF;
				failures := failures || SQLERRM;
			WHEN OTHERS THEN failures := failures || SQLERRM;
		END;
	END LOOP;
	IF reading <> healer_ddl.followed() THEN
		PERFORM healer_ddl.set_followed(reading);
	END IF;
	FOR sql IN SELECT format('COMMENT ON ROLE %s IS NULL', objoid::regrole) FROM pg_shdescription
		WHERE classoid = 'pg_authid'::regclass AND description ~ '^healer: \S+/\d+$' AND reading -> 'ids' ? objoid::text
	LOOP
		EXECUTE sql;
	END LOOP;
	RETURN failures;
END $$;
