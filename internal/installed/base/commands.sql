-- Healer's own commands are neither recorded nor shown to the application's event triggers.

-- How many commands are running whose own commands are not recorded: the script of an extension, the query of a
-- materialized view, or a function of Healer's.
CREATE OR REPLACE FUNCTION healer_ddl.depth() RETURNS integer LANGUAGE sql AS $$
	SELECT coalesce(healer_ddl.noted('depth')::integer, 0)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.descend(by integer) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.note('depth', greatest(healer_ddl.depth() + by, 0)::text)
$$;

-- Keeps the application's event triggers from firing, and reports whether it has changed a setting for that.
-- PostgreSQL 16 has none that covers those with ENABLE ALWAYS. Later versions are spared Healer's own triggers too.
CREATE OR REPLACE FUNCTION healer_ddl.mute_event_triggers() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	was text := coalesce(current_setting('event_triggers', true), current_setting('session_replication_role'));
BEGIN
	IF was IN ('off', 'replica') THEN
		RETURN false;
	ELSIF was = 'on' THEN
		SET LOCAL event_triggers = off;
	ELSIF EXISTS (SELECT FROM pg_event_trigger WHERE NOT starts_with(evtname, '_healer_ddl_')) THEN
		SET LOCAL session_replication_role = replica;
	ELSE
		RETURN false;
	END IF;
	PERFORM healer_ddl.note('muted', was);
	RETURN true;
END $$;

-- Restores the session's own setting, and reports whether that was changed.
CREATE OR REPLACE FUNCTION healer_ddl.unmute_event_triggers() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	was text := healer_ddl.noted('muted');
BEGIN
	IF was IS NOT NULL THEN
		PERFORM set_config(CASE was WHEN 'on' THEN 'event_triggers' ELSE 'session_replication_role' END, was, true);
		PERFORM healer_ddl.note('muted', NULL);
	END IF;
	RETURN was IS NOT NULL;
END $$;

-- The commands that follow are Healer's own, until end_own() gets the result.
CREATE OR REPLACE FUNCTION healer_ddl.begin_own() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	PERFORM healer_ddl.descend(1);
	RETURN healer_ddl.mute_event_triggers();
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.end_own(muted boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM healer_ddl.unmute_event_triggers() WHERE muted;
	PERFORM healer_ddl.descend(-1);
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.run_own(command text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	muted boolean := healer_ddl.begin_own();
BEGIN
	EXECUTE command;
	PERFORM healer_ddl.end_own(muted);
END $$;

-- Has a function return a value. Unlike a table, that is neither published nor emptied by a crash.
CREATE OR REPLACE FUNCTION healer_ddl.store(function name, value jsonb) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.run_own(format(
		'CREATE OR REPLACE FUNCTION healer_ddl.%I() RETURNS jsonb LANGUAGE sql STABLE AS %L',
		function, format('SELECT %L::pg_catalog.jsonb', value)))
$$;

-- Reports whether this transaction is the only one that is about to alter a function. Of two, one would fail.
CREATE OR REPLACE FUNCTION healer_ddl.claim_function(id oid) RETURNS boolean LANGUAGE sql AS $$
	SELECT EXISTS (SELECT FROM pg_proc WHERE oid = id FOR NO KEY UPDATE SKIP LOCKED)
$$;

-- Runs a LOCK that has %s for the table. It goes by name, and while it waits, the owner can give that name to a view,
-- through which a superuser would lock any table. Another table of that owner will do.
CREATE OR REPLACE FUNCTION healer_ddl.lock_here(rel regclass, command text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	name text := rel;
	owner oid := (SELECT relowner FROM pg_class WHERE oid = rel);
BEGIN
	IF name = rel::oid::text THEN
		RAISE undefined_table USING MESSAGE = format('healer: the table with OID %s has just been dropped', name);
	END IF;
	EXECUTE format(command, name);
	IF to_regclass(name) IS DISTINCT FROM rel AND NOT EXISTS (
		SELECT FROM pg_class WHERE oid = to_regclass(name) AND relkind IN ('r', 'p') AND relowner = owner)
	THEN
		RAISE lock_not_available USING MESSAGE = format('healer: %s was replaced while its lock was awaited', name),
			HINT = 'Run the transaction again.';
	END IF;
END $$;
