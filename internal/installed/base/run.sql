-- The settings that decide what a value or a statement means, besides the search path and the rules for strings.
CREATE OR REPLACE FUNCTION healer_ddl.value_settings() RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
	SELECT ARRAY['TimeZone', 'DateStyle', 'IntervalStyle', 'extra_float_digits', 'bytea_output', 'lc_monetary',
		'xmloption', 'array_nulls', 'transform_null_equals', 'default_table_access_method']
$$;

-- Runs a statement as a role, and returns its rows if it is a query. After SET ROLE, the statement could get the
-- caller's rights by RESET ROLE. Within a SECURITY DEFINER function PostgreSQL forbids that, so one is made for this
-- call: the role could alter a function that lasts.
-- Without settings, values are spelled so that every node reads them alike.
CREATE OR REPLACE FUNCTION healer_ddl.run(
	role text, statement text, settings jsonb DEFAULT '{}', query boolean DEFAULT false
) RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
SET TimeZone = 'UTC' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET extra_float_digits = 3
SET bytea_output = 'hex' SET lc_monetary = 'C' SET xmloption = 'content' SET array_nulls = on
SET transform_null_equals = off SET default_table_access_method = 'heap' SET check_function_bodies = off
SET enable_seqscan = on SET row_security = on SET plan_cache_mode = auto AS $$
DECLARE
	once text := format('healer_ddl.%I', 'run_' || pg_current_xact_id());
	made regprocedure;
	unmuted boolean;
BEGIN
	-- see hide_ordinary_objects()
	LOCK healer_ddl.skipped IN ROW SHARE MODE;
	EXECUTE format($made$
		CREATE FUNCTION %1$s(text, jsonb) RETURNS SETOF text
		LANGUAGE plpgsql SECURITY DEFINER
		SET search_path = pg_catalog, pg_temp AS 'BEGIN
			PERFORM set_config(key, value, true) FROM jsonb_each_text($2);
			%3$s EXECUTE $1;
		END';
		ALTER FUNCTION %1$s OWNER TO %2$I$made$, once, role, CASE WHEN query THEN 'RETURN QUERY' END);
	made := once || '(text, jsonb)';
	-- A client's code gets no setting that the client could not make.
	unmuted := healer_ddl.unmute_event_triggers() WHERE NOT healer_ddl.receiving();
	RETURN QUERY EXECUTE format('SELECT * FROM %s($1, $2)', once) USING statement, settings;
	SET LOCAL search_path = pg_catalog, pg_temp;
	SET LOCAL standard_conforming_strings = on;
	PERFORM healer_ddl.protect_journal();
	PERFORM healer_ddl.mute_event_triggers() WHERE unmuted;
	IF to_regproc(once) = made THEN
		-- PL/pgSQL keeps the plans of a dropped function, and each later DDL would go through them all. It frees them
		-- when it meets a new body. In another schema, the call could reach a client's function of the same name.
		EXECUTE format($sql$
			CREATE OR REPLACE FUNCTION %1$s(text, jsonb) RETURNS SETOF text LANGUAGE plpgsql AS 'BEGIN END';
			SELECT %1$s('', NULL)$sql$, once);
	END IF;
	IF EXISTS (SELECT FROM pg_proc WHERE oid = made) THEN
		-- the statement may have renamed it, and DROP OWNED takes it along
		EXECUTE format('DROP FUNCTION %s', made);
	END IF;
END $$;

-- Whether statements of a role may run on behalf of a subscription. The rule is PostgreSQL's own for rows: its owner
-- must be able to SET ROLE. That owner can point it at any server, so a record is worth no more than the owner's word.
CREATE OR REPLACE FUNCTION healer_ddl.may_become(role text, caller name DEFAULT NULL) RETURNS boolean
LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM healer_ddl.subscriptions() s JOIN pg_roles r ON r.rolname = role
		WHERE pg_has_role(s.owner, r.oid, 'SET') AND (caller IS NULL OR pg_has_role(caller, s.owner, 'USAGE')))
$$;

-- Runs a statement on all rows of a table as its owner, whom no policy may keep from any. The owner of an append-only
-- table has revoked its own privileges, and gets them for this statement. Those that it has on some columns are left,
-- since REVOKE would take these too.
CREATE OR REPLACE FUNCTION healer_ddl.run_as_owner(rel regclass, statement text, query boolean) RETURNS SETOF text
LANGUAGE plpgsql AS $$
DECLARE
	t record;
	revoked text;
BEGIN
	PERFORM healer_ddl.require_current(rel);
	SELECT pg_get_userbyid(relowner) AS owner, relforcerowsecurity AS forced INTO t FROM pg_class WHERE oid = rel;
	IF healer_ddl.receiving() AND NOT healer_ddl.may_become(t.owner, session_user) THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('the owner of the subscription cannot SET ROLE to the owner of %s', rel);
	END IF;
	SELECT string_agg(p, ', ') INTO revoked
	FROM unnest(CASE WHEN query THEN '{SELECT}' ELSE '{SELECT,INSERT,DELETE}'::text[] END) p
	WHERE NOT CASE p
		WHEN 'DELETE' THEN has_table_privilege(t.owner, rel, p)
		ELSE has_any_column_privilege(t.owner, rel, p)
	END;
	IF revoked IS NOT NULL THEN
		EXECUTE format('GRANT %s ON %s TO %I', revoked, rel, t.owner);
	END IF;
	IF t.forced THEN
		EXECUTE format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', rel);
	END IF;
	RETURN QUERY SELECT * FROM healer_ddl.run(t.owner, statement, query => query);
	IF revoked IS NOT NULL THEN
		EXECUTE format('REVOKE %s ON %s FROM %I', revoked, rel, t.owner);
	END IF;
	IF t.forced THEN
		EXECUTE format('ALTER TABLE ONLY %s FORCE ROW LEVEL SECURITY', rel);
	END IF;
END $$;
