-- A dump has Healer's objects and the mesh's publications and subscriptions, so pg_restore --clean would drop them.
-- Those statements are refused. The rest of a restore is a migration like any other.

CREATE OR REPLACE FUNCTION healer_ddl.guarded_publications() RETURNS SETOF text LANGUAGE sql STABLE AS $$
	SELECT unnest('{healer,healer_inserts}'::text[])
	UNION SELECT jsonb_array_elements_text(healer_ddl.settings() -> 'publications')
	UNION SELECT unnest(subpublications) FROM pg_subscription WHERE oid IN (SELECT id FROM healer_ddl.subscriptions())
$$;

-- The role as which a restore is recorded: this one, or else the owner of most tables. NULL if there is none.
CREATE OR REPLACE FUNCTION healer_ddl.restorer(role name) RETURNS name LANGUAGE sql STABLE AS $$
	SELECT CASE
		WHEN NOT healer_ddl.active() OR healer_ddl.withheld() THEN NULL
		WHEN healer_ddl.may_become(role) THEN role
		ELSE (
			SELECT mode() WITHIN GROUP (ORDER BY owner) FROM pg_class, pg_get_userbyid(relowner) owner
			WHERE oid = ANY (healer_ddl.replicated_tables()) AND relnamespace <> 'healer_ddl'::regnamespace
				AND healer_ddl.may_become(owner))
	END
$$;

CREATE OR REPLACE FUNCTION healer_ddl.shell_word(word text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT '''' || replace(word, '''', '''\''''') || ''''
$$;

-- Matches the entries of an archive's list that are Healer's or the mesh's, and the publications, extensions and event
-- triggers that the role may not drop.
CREATE OR REPLACE FUNCTION healer_ddl.kept_entries(role name) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT format(
		' (_?healer_ddl[ _]|ACL pg_catalog |SUBSCRIPTION |'
		'%s(PUBLICATION|EXTENSION)( -| TABLE [^ ]+| TABLES IN SCHEMA [^ ]+)? (%s) )',
		(SELECT 'EVENT TRIGGER |' FROM pg_roles WHERE rolname = role AND NOT rolsuper),
		string_agg(regexp_replace(name, '\W', '.', 'g'), '|' ORDER BY name))
	FROM (
		SELECT healer_ddl.guarded_publications()
		UNION SELECT pubname FROM pg_publication WHERE NOT pg_has_role(role, pubowner, 'USAGE')
		UNION SELECT extname FROM pg_extension WHERE NOT pg_has_role(role, extowner, 'USAGE')
	) kept(name)
$$;

-- --clean tries to drop the key of each partition by itself, which PostgreSQL refuses.
-- This script for sed removes those statements.
CREATE OR REPLACE FUNCTION healer_ddl.partition_keys_script() RETURNS text LANGUAGE sql STABLE AS $$
	SELECT '1,/^CREATE /{/ DROP CONSTRAINT IF EXISTS "?('
		|| string_agg(DISTINCT regexp_replace(regexp_replace(conname, '\W', '.', 'g'), '\d+', '[0-9]+', 'g'), '|')
		|| ')"?;$/d;}'
	FROM pg_constraint WHERE conparentid <> 0 AND contype IN ('p', 'u', 'x')
$$;

-- The shell command that restores the archive $DUMP into the database $DB, in one transaction.
CREATE OR REPLACE FUNCTION healer_ddl.restore_command(role name DEFAULT current_user) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $$
	SELECT CASE
		WHEN restorer IS NULL THEN
			'healer doctor # no restore is replicated until migrations are recorded, and this says why they are not'
		ELSE concat_ws(' | ',
			'pg_restore --list "$DUMP"',
			'grep -vE ' || healer_ddl.shell_word(healer_ddl.kept_entries(restorer)),
			format(
				'pg_restore --use-list=/dev/stdin --clean --if-exists --single-transaction --role=%s --file=- "$DUMP"',
				healer_ddl.shell_word(restorer)),
			'sed -E ' || healer_ddl.shell_word(healer_ddl.partition_keys_script()),
			'psql -Xq -v ON_ERROR_STOP=1 -o /dev/null "$DB"')
	END
	FROM healer_ddl.restorer(role) restorer
$$;

-- Whether a statement of a dump is about a subscription, a publication of the mesh or an object of Healer's. pg_dump
-- qualifies every name, so the first schema is that of the statement's object.
CREATE OR REPLACE FUNCTION healer_ddl.touches_mesh(code text, tag text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT tag ~ ' SUBSCRIPTION$' OR code ~ '^[^.]* "?healer_ddl"?(\.|$| OWNER | IS | TO | FROM )'
		OR tag ~ ' PUBLICATION$'
			AND (parse_ident(healer_ddl.name_after(code, '^\w+ publication (?:if exists )?')))[1]
				IN (SELECT healer_ddl.guarded_publications())
$$;

CREATE OR REPLACE FUNCTION healer_ddl.restore_stamp() RETURNS bigint LANGUAGE sql STABLE AS $$
	SELECT (extract(epoch FROM now() - '2020-01-01 00:00+00')::bigint << 32) + healer_ddl.session_role()::bigint
$$;

-- Whether this session may be a worker of a parallel restore that check_restore() has ended. These connect even so.
CREATE OR REPLACE FUNCTION healer_ddl.follows_ended_restore() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	since bigint;
BEGIN
	IF current_setting('application_name') = 'pg_restore' AND NOT pg_is_in_recovery() THEN
		since := healer_ddl.restore_stamp() - pg_sequence_last_value('healer_ddl.restore_ended');
	END IF;
	RETURN (since & 4294967295 = 0 AND since >> 32 < 60) IS TRUE;
END $$;

-- Every dump begins by making these three settings. They only make Healer refuse more.
CREATE OR REPLACE FUNCTION healer_ddl.is_restoring(caller jsonb) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT caller ->> 'path' = '' AND current_setting('row_security') = 'off'
		AND current_setting('check_function_bodies') = 'off'
$$;

-- A restore that would not be recorded loses its session at the first DROP. After a mere error it would go on, add its
-- rows to the tables that it has failed to drop, and set their sequences back. Healer's own restores fill a node that
-- is not yet part of the mesh.
CREATE OR REPLACE FUNCTION healer_ddl.check_restore(tag text, role name) RETURNS void
LANGUAGE plpgsql
SET jit = off AS $$
DECLARE
	wanted boolean := NOT healer_ddl.opts_out(role);
	hint text := 'To restore the archive $DUMP into the database $DB on all nodes, run: ';
	code text;
BEGIN
	IF NOT wanted AND pg_backend_pid() IN (SELECT pid FROM healer_ddl.agent_sessions('healer')) THEN
		RETURN;
	ELSIF NOT EXISTS (SELECT FROM healer_ddl.subscriptions()) OR healer_ddl.is_guest(role) THEN
		RETURN;
	END IF;
	code := (healer_ddl.statement_at(convert_to(current_query(), getdatabaseencoding()), 0, true)).code;
	IF wanted AND (tag ~ '^DROP ' OR code ~ '^ALTER .* DROP ') AND healer_ddl.restorer(role) IS DISTINCT FROM role THEN
		PERFORM setval('healer_ddl.restore_ended', healer_ddl.restore_stamp())
		WHERE NOT current_setting('transaction_read_only')::boolean;
		hint := hint || healer_ddl.restore_command(role);
		PERFORM set_config('exit_on_error', 'on', true);
		RAISE object_not_in_prerequisite_state USING HINT = hint,
			MESSAGE = format(
				'healer: this restore is ended before it drops anything, '
				'because the statements of %I would not reach the other nodes',
				role);
	ELSIF healer_ddl.touches_mesh(code, tag) THEN
		RAISE object_in_use USING
			MESSAGE = 'healer: a restore must leave this object as it is, because replication depends on it',
			HINT = hint || healer_ddl.restore_command(role);
	END IF;
END $$;
