-- Who runs a statement. A function with a superuser's rights cannot see its caller's role. So each event fires two
-- triggers: note_author() as the client, and right after it the one that does the work. The first hands over three
-- settings, whatever the client had put there. Nobody can call the function of a trigger, or come between the two.
CREATE OR REPLACE FUNCTION healer_ddl.note_author() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
	ignored pg_catalog.text;
BEGIN
	ignored := pg_catalog.set_config('healer_ddl.role', current_user, true);
	ignored := pg_catalog.set_config('healer_ddl.path', pg_catalog.current_setting('search_path'), true);
	ignored := pg_catalog.set_config('healer_ddl.conforming',
		pg_catalog.current_setting('standard_conforming_strings'), true);
END $$;

-- What was handed over. Only the first line of a trigger may ask, before any other code has run.
CREATE OR REPLACE FUNCTION healer_ddl.caller() RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_build_object('role', current_setting('healer_ddl.role', true),
		'path', current_setting('healer_ddl.path', true), 'conforming', current_setting('healer_ddl.conforming', true))
$$;

-- Whether the first trigger of each event fires. Otherwise caller() is the client's own word.
CREATE OR REPLACE FUNCTION healer_ddl.knows_callers() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT count(*) = 3 FROM pg_event_trigger
		WHERE evtname IN ('_healer_ddl_start_1', '_healer_ddl_drop_1', '_healer_ddl_end_1') AND evtenabled = 'A');
END $$;

-- Reports whether the running statement is a client's that the triggers attend to,
-- and then makes the caller its author.
CREATE OR REPLACE FUNCTION healer_ddl.attend(caller jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF NOT healer_ddl.active() OR healer_ddl.depth() > 0 OR NOT healer_ddl.knows_callers() THEN
		RETURN false;
	END IF;
	PERFORM healer_ddl.note('caller', caller::text);
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.client_role() RETURNS text LANGUAGE sql AS $$
	SELECT healer_ddl.noted('caller')::jsonb ->> 'role'
$$;

-- The role and the settings that decide what a statement means.
-- delegated says that the role is a superuser's stand_in().
CREATE OR REPLACE FUNCTION healer_ddl.author() RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	caller jsonb := healer_ddl.noted('caller');
	stand_in text := healer_ddl.stand_in(caller ->> 'role');
	path text := caller ->> 'path';
	settings jsonb;
BEGIN
	IF stand_in IS NOT NULL THEN
		path := replace(path, '"$user"', quote_ident(caller ->> 'role'));
	END IF;
	SELECT jsonb_object_agg(name, current_setting(name)) INTO settings FROM unnest(healer_ddl.value_settings()) name;
	settings := settings
		|| jsonb_build_object('search_path', path, 'standard_conforming_strings', caller -> 'conforming');
	RETURN jsonb_build_object(
		'role', coalesce(stand_in, caller ->> 'role'), 'delegated', stand_in IS NOT NULL, 'settings', settings);
END $$;

-- Whether the session's settings count for a role's statement: it could have run that itself. They do not for what it
-- has another role's function do.
CREATE OR REPLACE FUNCTION healer_ddl.speaks_for(role text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT pg_has_role(session_user, role::name, 'MEMBER') OR healer_ddl.is_agent(healer_ddl.session_role())
$$;

-- What the session has chosen for a role by a setting of Healer's; NULL if nothing.
CREATE OR REPLACE FUNCTION healer_ddl.choice(name text, role text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
	setting text := nullif(current_setting(name, true), '');
BEGIN
	IF setting IS NULL OR healer_ddl.speaks_for(role) IS NOT TRUE THEN
		RETURN NULL;
	ELSIF NOT pg_input_is_valid(setting, 'boolean') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('%s is %L, but must be on or off', name, setting);
	END IF;
	RETURN setting;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.opts_out(role text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.choice('healer.record_ddl', role) IS FALSE
$$;

-- Whether a role can neither make nor grant anything but temporary objects, nor can any that it may SET ROLE to. Some
-- commands succeed even so. They change nothing that others use, and their records could stop a link.
CREATE OR REPLACE FUNCTION healer_ddl.is_guest(role text) RETURNS boolean LANGUAGE plpgsql STABLE SET jit = off AS $$
DECLARE
	option constant text := ' WITH GRANT OPTION';
	on_columns text := format('SELECT%1$s, INSERT%1$s, UPDATE%1$s, REFERENCES%1$s', option);
	on_tables text := format('DELETE%1$s, TRUNCATE%1$s, TRIGGER', option);
	schemas oid[];
BEGIN
	IF has_database_privilege(role::name, current_database(), 'CREATE') THEN
		RETURN false;
	END IF;
	schemas := ARRAY(SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_');
	RETURN NOT EXISTS (SELECT FROM pg_roles r WHERE pg_has_role(role::name, r.oid, 'SET') AND EXISTS (
		SELECT FROM unnest(schemas) s WHERE has_schema_privilege(r.oid, s, 'CREATE, USAGE' || option)
		UNION ALL SELECT FROM pg_class WHERE relnamespace = ANY (schemas) AND CASE relkind
			WHEN 'S' THEN has_sequence_privilege(r.oid, oid, 'USAGE' || option)
			ELSE has_table_privilege(r.oid, oid, on_tables) OR has_any_column_privilege(r.oid, oid, on_columns) END
		UNION ALL SELECT FROM pg_proc
		WHERE pronamespace = ANY (schemas) AND has_function_privilege(r.oid, oid, 'EXECUTE' || option)
		UNION ALL SELECT FROM pg_type
		WHERE typnamespace = ANY (schemas) AND has_type_privilege(r.oid, oid, 'USAGE' || option)
		UNION ALL SELECT FROM pg_foreign_data_wrapper WHERE has_foreign_data_wrapper_privilege(r.oid, oid, 'USAGE')
		UNION ALL SELECT FROM pg_foreign_server WHERE has_server_privilege(r.oid, oid, 'USAGE')));
END $$;

-- Whether the running statement is recorded. What is not is left to the agents, which compare the catalogs. finished
-- says that it has made its objects.
CREATE OR REPLACE FUNCTION healer_ddl.recorded(s healer_ddl.statement, tag text, finished boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
	role text := healer_ddl.client_role();
	unordered text := format('healer: this %s is not replicated in order with the rows', tag);
BEGIN
	IF healer_ddl.opts_out(role) OR tag LIKE ANY ('{% PUBLICATION,% SUBSCRIPTION,REINDEX}') THEN
		RETURN false;
	END IF;
	PERFORM healer_ddl.require_current_roles(role, s.code);
	IF tag NOT LIKE 'DROP %' AND healer_ddl.is_guest(role) OR tag = 'DROP OWNED' AND healer_ddl.noted('guest')::boolean
	THEN
		-- after a DROP, an owner may have nothing left
		RAISE NOTICE 'healer: this % stays on this node, because % can neither create nor grant anything', tag, role;
		RETURN false;
	ELSIF healer_ddl.withheld() THEN
		RAISE NOTICE USING MESSAGE = unordered, HINT = 'healer doctor says how to prepare them.',
			DETAIL = format('Its record could stop the readers of the slots %s.', healer_ddl.settings() -> 'withheld');
		RETURN false;
	ELSIF healer_ddl.stand_in(role) IS NOT NULL THEN
		RETURN healer_ddl.delegate(s, tag, finished);
	ELSIF NOT healer_ddl.may_become(role) THEN
		RAISE NOTICE USING MESSAGE = unordered, HINT = 'Run migrations as the owner of the tables.',
			DETAIL = format('The owner of the subscriptions cannot SET ROLE to %I.', role);
		RETURN false;
	ELSIF s.sql IS NULL THEN
		RAISE feature_not_supported USING
			MESSAGE = format('healer: the text of this %s cannot be found, so it cannot be replicated', tag),
			HINT = 'Run it by itself or from PL/pgSQL. '
				'After SET healer.record_ddl = off, Healer''s agents carry what the catalogs show of it.';
	END IF;
	RETURN true;
END $$;
