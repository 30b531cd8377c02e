-- What a statement must not leave behind in the session that applies it.

-- Whether the session is in a security-restricted operation, as an apply worker is that has switched to a lesser role.
CREATE OR REPLACE FUNCTION healer_ddl.restricted() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	UNLISTEN healer_ddl;
	RETURN false;
EXCEPTION WHEN insufficient_privilege THEN
	RETURN true;
END $$;

-- What clean_session() needs from before the statement. An agent's session has settings of its own.
CREATE OR REPLACE FUNCTION healer_ddl.session_state() RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_build_object(
		'deferred', healer_ddl.deferred_rows(), 'settings', jsonb_object_agg(name, current_setting(name)))
	FROM unnest(healer_ddl.value_settings() || ARRAY['client_encoding', 'standard_conforming_strings', 'row_security',
		'quote_all_identifiers', 'default_transaction_isolation', 'default_transaction_read_only']) name
$$;

-- The statement may have called functions of its role.
-- Nothing of these may run later, with the rights of the subscription's owner.
CREATE OR REPLACE FUNCTION healer_ddl.clean_session(before jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM healer_ddl.refuse_deferred(before -> 'deferred');
	IF healer_ddl.in_worker() THEN
		-- A setting such as array_nulls changes how the worker reads the rows of all tables. RESET ALL would miss one
		-- that SET LOCAL hides.
		PERFORM set_config(name, NULL, false) FROM pg_settings
		WHERE context = 'user' AND name NOT IN ('search_path', 'application_name')
			AND 'NO_RESET_ALL' <> ALL (pg_settings_get_flags(name));
		SET LOCAL standard_conforming_strings = on;
	ELSE
		PERFORM set_config(key, value, false) FROM jsonb_each_text(before -> 'settings');
	END IF;
	PERFORM set_config('search_path', 'pg_catalog, pg_temp', false);
	IF EXISTS (SELECT FROM pg_cursors WHERE is_holdable) THEN
		RAISE insufficient_privilege USING
			MESSAGE = 'the statement has left a cursor, which would be read with other rights';
	END IF;
	IF pg_my_temp_schema() <> 0 AND EXISTS (
		SELECT FROM pg_type
		WHERE typnamespace = pg_my_temp_schema() AND typowner <> to_regrole(quote_ident(session_user)))
	THEN
		DISCARD TEMP;
	END IF;
END $$;

-- How many rows this transaction has written to each table with a deferrable trigger.
-- Without statistics, no two results are equal.
CREATE OR REPLACE FUNCTION healer_ddl.deferred_rows() RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_object_agg(tgrelid, jsonb_build_object('rows', written, 'file', pg_relation_filenode(tgrelid)))
	FROM pg_trigger, LATERAL (SELECT CASE
		WHEN current_setting('track_counts') = 'on' THEN healer_ddl.writes_to(tgrelid)
		WHEN tgrelid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock')
			THEN extract(epoch FROM clock_timestamp()) END) w(written)
	WHERE tgdeferrable AND NOT tgisinternal AND written > 0
$$;

-- The numbers prove nothing for a table whose triggers fire for no apply worker now, or that has a new file: TRUNCATE
-- resets them. There, ALTER TABLE fails if a trigger is pending.
CREATE OR REPLACE FUNCTION healer_ddl.refuse_deferred(before jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	t record;
BEGIN
	FOR t IN SELECT * FROM jsonb_each(healer_ddl.deferred_rows()) WHERE value IS DISTINCT FROM before -> key LOOP
		PERFORM FROM pg_trigger WHERE tgrelid = t.key::oid AND tgdeferrable AND tgenabled IN ('A', 'R');
		IF NOT FOUND OR t.value -> 'file' <> before -> t.key -> 'file' THEN
			EXECUTE format('ALTER TABLE ONLY %s SET WITHOUT OIDS', t.key::oid::regclass);
		ELSE
			RAISE insufficient_privilege USING
				MESSAGE = 'it writes to a table with a deferrable trigger, which would run with other rights';
		END IF;
	END LOOP;
END $$;
