DO $healer$
-- Installs, upgrades or mends the schema healer_ddl. It changes only what differs, and joins the queue of no table's
-- lock, so no client waits behind it.
DECLARE
	-- The search path may still be one that the database's owner has chosen.
	agent pg_catalog.name := {{.Agent}}; -- NULL if an agent runs this by itself
	digests_sql constant pg_catalog.text := $digests$
{{.Digests}}$digests$;
	installed integer;
	-- The digests from the end of the last installation of this version, the present ones, and those in both.
	manifest pg_catalog.jsonb;
	digests pg_catalog.jsonb;
	intact pg_catalog.jsonb;
	damaged pg_catalog.jsonb;
	name pg_catalog.text;
BEGIN
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;
SET LOCAL check_function_bodies = off;
SET LOCAL standard_conforming_strings = on;
SET LOCAL jit = off;
SET LOCAL healer.record_ddl = off;
IF current_setting('server_version_num')::integer < 160000
	OR EXISTS (SELECT FROM pg_extension WHERE extname IN ('spock', 'pglogical'))
THEN
	RETURN;
ELSIF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
	RAISE WARNING 'the event triggers are not installed: that takes a superuser';
	RETURN;
ELSIF to_regnamespace('healer_ddl') IS NULL THEN
	CREATE SCHEMA healer_ddl;
END IF;

-- The lock lets one installation run at a time.
PERFORM FROM pg_namespace
WHERE oid = 'healer_ddl'::regnamespace AND nspowner IN (SELECT oid FROM pg_roles WHERE rolsuper) FOR NO KEY UPDATE;
IF NOT FOUND THEN
	RAISE 'the schema healer_ddl belongs to a role that is no superuser: drop or rename it';
ELSIF agent IS NULL AND obj_description('healer_ddl'::regnamespace, 'pg_namespace') = 'switched off' THEN
	RETURN;
END IF;
SELECT substring(prosrc FROM $$'([0-9]{1,9})'$$) INTO installed
FROM pg_proc WHERE oid = to_regproc('healer_ddl.version');
IF installed > {{.Version}} THEN
	RAISE WARNING 'the event triggers are left as they are, because a later version of Healer has installed them';
	RETURN;
END IF;
manifest := coalesce(({{.Manifest}}), '{}');
EXECUTE digests_sql INTO digests;
SELECT coalesce(jsonb_object_agg(key, value), '{}') INTO intact FROM jsonb_each(digests) WHERE manifest -> key = value;
damaged := manifest - ARRAY(SELECT jsonb_object_keys(intact));

IF intact = '{}' OR digests <> manifest THEN
-- The event triggers must not fire for the installation itself. No other transaction sees them disabled.
FOR name IN
	SELECT evtname FROM pg_event_trigger JOIN pg_proc p ON p.oid = evtfoid
	WHERE pronamespace = to_regnamespace('healer_ddl') AND evtevent <> 'login'
LOOP
	EXECUTE format('ALTER EVENT TRIGGER %I DISABLE', name);
END LOOP;
-- A replacement cannot change the type of a result.
IF intact = '{}' THEN
	DROP FUNCTION IF EXISTS healer_ddl.appliers, healer_ddl.requesters, healer_ddl.note, healer_ddl.descend,
		healer_ddl.end_filling, healer_ddl.note_filling, healer_ddl.needs_of;
END IF;

{{.Functions}}
PERFORM healer_ddl.take_tables(damaged, installed < {{.Version}});

{{.Storage}}
PERFORM healer_ddl.fit_event_triggers(intact);
PERFORM healer_ddl.fit_tables();
PERFORM healer_ddl.drop_leftovers(intact);
PERFORM healer_ddl.protect_journal();
END IF;

PERFORM healer_ddl.fit_privileges(coalesce(agent, current_user), damaged);
FOR name IN
	SELECT evtname FROM pg_event_trigger
	WHERE starts_with(evtname, '_healer_ddl_') AND evtevent <> 'login' AND evtenabled <> 'A'
LOOP
	EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', name);
END LOOP;
IF intact = '{}' OR healer_ddl.switched_off() THEN
	COMMENT ON SCHEMA healer_ddl IS 'Replicates schema changes in order with the rows. healer uninstall removes it.';
END IF;
PERFORM healer_ddl.fit_login_trigger() FROM healer_ddl.login_state() s WHERE s -> 'wanted' <> s -> 'enabled';
PERFORM healer_ddl.pin_triggers();
EXECUTE digests_sql INTO digests;
SELECT key INTO name FROM jsonb_each(manifest) WHERE key ~ '^(relation|triggers) ' AND digests -> key <> value;
IF FOUND THEN
	RAISE 'healer: somebody has altered the % in healer_ddl', name USING HINT = 'Undo that, and run this again.';
ELSIF digests <> manifest THEN
	EXECUTE format('COMMENT ON FUNCTION healer_ddl.version IS %L', jsonb_build_object('{{.Version}}', digests));
END IF;
END $healer$
