-- Roles and the settings of a database fire no event trigger, so the primary's agent compares them: see the Go package roles. These
-- functions make its changes. They trust neither the agent nor a record, and refuse whatever could lead to a superuser's rights.

-- COPY brings the changes, because a server may log a statement's text and parameters. No row outlasts its transaction.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.role_changes (changes jsonb NOT NULL);

-- follow_roles() replaces this function. It says which reading of a primary the node has taken, and has by OID the ids that its roles had there.
IF to_regprocedure('healer_ddl.followed()') IS NULL THEN
	CREATE FUNCTION healer_ddl.followed() RETURNS jsonb LANGUAGE sql STABLE AS $$SELECT '{}'::pg_catalog.jsonb$$;
END IF;

-- A role that an apply worker has made has its id in a comment, because the worker must not wait for an agent's transaction.
CREATE OR REPLACE FUNCTION healer_ddl.followed_ids() RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT coalesce(jsonb_object_agg(objoid, substr(description, 9)), '{}') || coalesce(healer_ddl.followed() -> 'ids', '{}')
	FROM pg_shdescription WHERE classoid = 'pg_authid'::regclass AND description ~ '^healer: \S+/\d+$'
$$;

-- The roles that are superusers or may find a way to become one, with all their members. An MD5 hash is as good as the password.
CREATE OR REPLACE FUNCTION healer_ddl.powerful_roles() RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	WITH RECURSIVE powerful(id) AS (
		SELECT oid FROM pg_authid WHERE rolsuper OR rolreplication OR starts_with(rolname, 'healer_apply_')
			OR rolname IN ('pg_execute_server_program', 'pg_read_server_files', 'pg_write_server_files', 'pg_write_all_data')
			OR rolname = 'pg_read_all_data' AND EXISTS (SELECT FROM pg_authid WHERE rolsuper AND starts_with(rolpassword, 'md5'))
		UNION SELECT refobjid FROM pg_shdepend WHERE deptype = 'a' AND refobjid >= 16384
			AND (classid = 'pg_parameter_acl'::regclass OR classid IN ('pg_proc'::regclass, 'pg_class'::regclass) AND objid < 16384)
		UNION SELECT member FROM pg_auth_members JOIN powerful ON roleid = id)
	TABLE powerful
$$;

-- What only a superuser can read of the roles.
CREATE OR REPLACE FUNCTION healer_ddl.role_secrets() RETURNS jsonb LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	SELECT healer_ddl.followed() || jsonb_build_object('ids', healer_ddl.followed_ids(), 'passwords', jsonb_object_agg(rolname, coalesce(rolpassword, '')))
	FROM pg_authid WHERE oid >= 16384 AND oid NOT IN (SELECT healer_ddl.powerful_roles())
$$;

-- The roles that a statement may name, without the local ones. Those that follow the primary have their id, the others an empty one.
CREATE OR REPLACE FUNCTION healer_ddl.named_roles(sql text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
	words text := lower(replace(sql, '""', '"') COLLATE "C");
BEGIN
	RETURN (SELECT jsonb_object_agg(rolname, CASE WHEN rolsuper OR rolreplication THEN ''
			ELSE (SELECT system_identifier || ':' || healer_ddl.node_name() FROM pg_control_system()) || '/' || oid END)
		FROM pg_authid WHERE oid >= 16384 AND (strpos(words, lower(rolname)) > 0 OR rolname = current_setting('healer_ddl.role'))
			AND healer_ddl.settings() -> 'local_roles' ? rolname IS NOT TRUE);
END $$;

-- Gives that name to the role with that id. A new one has no rights, and cannot log in. A role that was another one on the same primary
-- steps aside, until it gets its own new name or is dropped.
CREATE OR REPLACE FUNCTION healer_ddl.provide_role(role text, id text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	bearer oid := to_regrole(quote_ident(role));
	other text := nullif(healer_ddl.followed_ids() ->> bearer::text, id);
	former name;
BEGIN
	IF split_part(other, '/', 1) = split_part(id, '/', 1) AND bearer NOT IN (SELECT healer_ddl.powerful_roles()) THEN
		EXECUTE format('ALTER ROLE %I RENAME TO %I', role, 'healer_renamed_' || bearer);
	ELSIF bearer IS NOT NULL OR starts_with(role, 'healer_apply_') THEN
		RETURN;
	END IF;
	SELECT rolname INTO former FROM jsonb_each_text(healer_ddl.followed_ids()) JOIN pg_authid ON oid = key::oid
	WHERE value = id AND oid NOT IN (SELECT healer_ddl.powerful_roles());
	IF FOUND THEN
		EXECUTE format('ALTER ROLE %I RENAME TO %I', former, role);
	ELSE
		EXECUTE format('CREATE ROLE %1$I; COMMENT ON ROLE %1$I IS %2$L', role, 'healer: ' || id);
	END IF;
END $$;

-- Lets a recorded statement name a role that the agents have not copied yet. Only a superuser's grant lets them fill followed().
CREATE OR REPLACE FUNCTION healer_ddl.provide_roles(r jsonb) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.provide_role(key, value) FROM jsonb_each_text(r -> 'roles')
	WHERE value <> '' AND healer_ddl.settings() @> '{"roles": true}' AND healer_ddl.followed() ? 'term'
$$;

-- Whether an error is about one of a record's roles that this node lacks.
CREATE OR REPLACE FUNCTION healer_ddl.lacks_role(r jsonb, message text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM jsonb_object_keys(r -> 'roles') role WHERE to_regrole(quote_ident(role)) IS NULL AND strpos(message, role) > 0)
$$;

-- Whether a parameter is one that any user may set, or that only limits or logs. One of a library that is not loaded may be neither.
CREATE OR REPLACE FUNCTION healer_ddl.harmless_parameter(parameter text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT lower(parameter) ~ '^(temp_file_limit|deadlock_timeout|lc_messages|log_\w+|auto_explain\.\w+)$' OR coalesce(
		(SELECT context = 'user' FROM pg_settings WHERE lower(name) = lower(parameter)),
		parameter ~ '\.' AND parameter !~* '^healer' AND lower(split_part(parameter, '.', 1)) NOT IN (SELECT name FROM pg_available_extensions))
$$;

-- SET quotes each item of these lists itself.
CREATE OR REPLACE FUNCTION healer_ddl.parameter_value(parameter text, value text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT coalesce(string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), lower(item[2]))), ', '), quote_literal(value))
	FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^\s,]+)', 'g') item WHERE parameter IN ('search_path', 'temp_tablespaces', 'local_preload_libraries')
$$;

-- The statement for a change of the Go type roles.Change; NULL if it is not allowed. A NULL value removes.
CREATE OR REPLACE FUNCTION healer_ddl.role_statement(kind text, role text, name text, grantor text, value text) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT CASE
		WHEN kind = 'role' THEN format('DROP ROLE IF EXISTS %I', role)
		WHEN kind = 'attribute' AND name IN ('LOGIN', 'INHERIT', 'CREATEDB', 'CREATEROLE', 'BYPASSRLS')
			THEN format('ALTER ROLE %I %s%s', role, CASE WHEN value IS NULL THEN 'NO' END, name)
		WHEN kind = 'attribute' AND name = 'CONNECTION LIMIT' THEN format('ALTER ROLE %I CONNECTION LIMIT %s', role, coalesce(substring(value FROM '^\d+$'), '-1'))
		WHEN kind = 'attribute' AND name = 'VALID UNTIL' THEN format('ALTER ROLE %I VALID UNTIL %L', role, coalesce(value, 'infinity'))
		WHEN kind = 'attribute' AND name = 'PASSWORD' THEN format('ALTER ROLE %I PASSWORD %L', role, nullif(value, ''))
		WHEN kind = 'membership' AND value IS NULL THEN format('REVOKE %I FROM %I %s CASCADE', name, role, granted)
		WHEN kind = 'membership' THEN format('GRANT %I TO %I WITH ADMIN %s, INHERIT %s, SET %s %s', name, role,
			(value ~ 'admin')::text, (value ~ 'inherit')::text, (value ~ 'set')::text, granted)
		WHEN kind = 'privilege' AND name IN ('CONNECT', 'CREATE', 'TEMPORARY') THEN format(CASE
			WHEN value IS NULL THEN 'REVOKE %s ON DATABASE %I FROM %s CASCADE'
			WHEN value = 'true' THEN 'GRANT %s ON DATABASE %I TO %s WITH GRANT OPTION'
			ELSE 'GRANT %1$s ON DATABASE %2$I TO %3$s; REVOKE GRANT OPTION FOR %1$s ON DATABASE %2$I FROM %3$s CASCADE' END, name, current_database(), coalesce(quoted, 'PUBLIC'))
		WHEN kind IN ('setting', 'database setting') AND healer_ddl.harmless_parameter(name) THEN format('ALTER ROLE %s %s %s', coalesce(quoted, 'ALL'),
			CASE kind WHEN 'database setting' THEN format('IN DATABASE %I', current_database()) END,
			CASE WHEN value IS NULL THEN format('RESET %I', name) ELSE format('SET %I = %s', name, healer_ddl.parameter_value(name, value)) END)
		END
	FROM (SELECT quote_ident(nullif(role, '')), 'GRANTED BY ' || quote_ident(nullif(grantor, ''))) q(quoted, granted)
$$;

-- Makes the changes that were copied to role_changes, and returns for each why it has failed, or an empty text. Nothing is logged or
-- counted meanwhile, because a statement may have a password's hash.
CREATE OR REPLACE FUNCTION healer_ddl.follow_roles(reading jsonb) RETURNS text[] LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET healer_ddl.depth = 1 SET jit = off
SET log_min_messages = panic SET client_min_messages = error SET pg_stat_statements.track_utility = off AS $$
DECLARE
	powerful oid[] := ARRAY(SELECT healer_ddl.powerful_roles());
	failures text[] := '{}';
	c record;
	sql text;
	shown text;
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
			sql := healer_ddl.role_statement(c.kind, c.role, c.name, c.grantor, c.value);
			IF sql IS NULL OR c.kind <> 'privilege' AND to_regrole(quote_ident(nullif(CASE c.kind WHEN 'membership' THEN c.name ELSE c.role END, ''))) = ANY (powerful) THEN
				RAISE 'only a superuser may change that';
			ELSIF c.kind = 'role' AND c.value IS NOT NULL THEN
				PERFORM healer_ddl.provide_role(c.role, c.value);
			ELSE
				EXECUTE sql;
			END IF;
			failures := failures || ''::text;
		EXCEPTION
			WHEN query_canceled THEN RAISE query_canceled; -- without the statement
			WHEN lock_not_available OR deadlock_detected OR internal_error THEN
				IF c.kind <> 'role' OR c.value IS NOT NULL THEN -- the node must not count as up to date when it succeeds the primary
					RAISE lock_not_available USING MESSAGE = format('another transaction is changing role %I or its settings: %s', c.role, SQLERRM);
				END IF;
				failures := failures || SQLERRM;
			WHEN OTHERS THEN failures := failures || SQLERRM;
		END;
	END LOOP;
	IF reading <> healer_ddl.followed() THEN
		shown := healer_ddl.hide_commands();
		EXECUTE format('CREATE OR REPLACE FUNCTION healer_ddl.followed() RETURNS jsonb LANGUAGE sql STABLE AS %L', format('SELECT %L::pg_catalog.jsonb', reading));
		PERFORM healer_ddl.show_commands(shown);
	END IF;
	FOR sql IN SELECT format('COMMENT ON ROLE %s IS NULL', objoid::regrole) FROM pg_shdescription
		WHERE classoid = 'pg_authid'::regclass AND description ~ '^healer: \S+/\d+$' AND reading -> 'ids' ? objoid::text
	LOOP
		EXECUTE sql;
	END LOOP;
	RETURN failures;
END $$;
