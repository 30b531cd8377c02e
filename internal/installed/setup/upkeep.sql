-- What agents read of the installation, and how they tidy and remove it.

-- What keeps intact triggers from their work, in words; NULL if nothing does. A role's own healer.record_ddl or
-- session_replication_role is its choice, as a session's is, unless it owns a replicated table.
CREATE OR REPLACE FUNCTION healer_ddl.hindrance() RETURNS text LANGUAGE sql AS $$
	SELECT format('%s is set %s', line, place) FROM (
		(SELECT DISTINCT ON (lower(name)) name || '=' || setting, 'in ' || sourcefile, true
			FROM pg_file_settings ORDER BY lower(name), seqno DESC)
		UNION ALL SELECT unnest(setconfig), 'for ' || coalesce('role ' || rolname, 'the database'),
			setrole = 0 OR NOT healer_ddl.is_agent(setrole)
				AND EXISTS (SELECT FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid WHERE relowner = setrole)
		FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole
		WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		UNION ALL SELECT 'event_triggers=' || current_setting('event_triggers', true), 'on the server', true
	) s(line, place, general)
	WHERE line ~* '^event_triggers=(of|f|n|0)'
		OR general AND line ~* '^(healer\.record_ddl=(of|f|n|0)|session_replication_role=replica)'
	UNION ALL SELECT format('the publication %I has a row filter or a column list for healer_ddl.journal', pubname)
	FROM healer_ddl.kept_publications() p JOIN pg_publication_rel ON prpubid = p.oid
	WHERE prrelid = 'healer_ddl.journal'::regclass AND num_nonnulls(prqual, prattrs) > 0
	LIMIT 1
$$;

-- What an agent has to know to see whether anything is to be done.
-- Agents of the first two releases install their own objects over these unless they find their hash, in "version" and
-- "revision". They also do if "disabled" is set, so that leaves out the emergency switch.
CREATE OR REPLACE FUNCTION healer_ddl.state() RETURNS jsonb
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	WITH subscribed AS (
		SELECT s.subname, s.subowner FROM healer_ddl.subscriptions() j JOIN pg_subscription s ON s.oid = j.id)
	SELECT jsonb_build_object('version', '7931c673ca8e', 'revision', '6305b287ded6',
		'number', healer_ddl.version()::integer, 'off', healer_ddl.switched_off(), 'hindrance', healer_ddl.hindrance(),
		'settings', healer_ddl.settings(), 'place', (SELECT last_value FROM healer_ddl.place),
		'publications', ARRAY(
			SELECT pubname FROM healer_ddl.publications_of('healer_ddl.journal'::regclass)
			WHERE pubinsert AND pubdelete),
		'subscriptions', ARRAY(
			SELECT subname FROM subscribed, pg_class c
			WHERE c.oid = 'healer_ddl.journal'::regclass AND pg_has_role(subowner, c.relowner, 'SET')),
		'untidy', healer_ddl.untidy(), 'unanswered', pg_sequence_last_value('healer_ddl.asked') = 1,
		'failure', (SELECT last_value FROM healer_ddl.failure),
		'read_only', ARRAY(SELECT healer_ddl.unexempt()),
		'unfit', EXISTS (SELECT FROM healer_ddl.incomparable(NULL)) OR EXISTS (SELECT FROM healer_ddl.misowned()),
		'unrecorded', healer_ddl.has_unrecorded_event_triggers(), 'unpinned', healer_ddl.unpinned(), 'can_order', true,
		'disabled', NOT healer_ddl.switched_off() AND (
			SELECT count(*) <> 7 FROM pg_event_trigger WHERE starts_with(evtname, '_healer_ddl_') AND evtenabled = 'A'))
$$;

CREATE OR REPLACE FUNCTION healer_ddl.untidy() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM healer_ddl.recent WHERE at < now() - interval '1 hour')
		OR EXISTS (
			SELECT * FROM healer_ddl.watched()
			EXCEPT SELECT relid, attnum FROM healer_ddl.recent WHERE deed = 'added')
		OR EXISTS (SELECT FROM healer_ddl.idle_rows())
		OR EXISTS (SELECT FROM healer_ddl.notes OFFSET 1000)
$$;

-- Forgets what is older than an hour. No client queues behind it: a table that is in use keeps its idle trigger until
-- the next time.
CREATE OR REPLACE FUNCTION healer_ddl.tidy() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	muted boolean := healer_ddl.begin_own();
	w record;
BEGIN
	PERFORM healer_ddl.sweep_notes('-infinity');
	DELETE FROM healer_ddl.recent WHERE at < now() - interval '1 hour';
	FOR w IN SELECT * FROM healer_ddl.watched() EXCEPT SELECT relid, attnum FROM healer_ddl.recent WHERE deed = 'added'
		UNION SELECT healer_ddl.idle_rows(), 0
	LOOP
		BEGIN
			PERFORM healer_ddl.lock_here(w.relid, 'LOCK %s NOWAIT');
			PERFORM healer_ddl.unwatch(w.relid, w.attnum::smallint);
			PERFORM healer_ddl.unwatch_rows(w.relid) WHERE w.relid NOT IN (SELECT relid FROM healer_ddl.watched());
		EXCEPTION WHEN lock_not_available OR undefined_table THEN
		END;
	END LOOP;
	PERFORM healer_ddl.end_own(muted);
END $$;

-- Removes everything, and gives the subscriptions back. A role stays while another database uses it. It takes the
-- locks in the order of clients, and gives up before one of these could be taken for the cause of a deadlock.
CREATE OR REPLACE FUNCTION healer_ddl.uninstall() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET lock_timeout = '200ms' AS $$
DECLARE
	name name;
	r record;
BEGIN
	PERFORM healer_ddl.set_dependencies('n');
	FOR name IN SELECT evtname FROM pg_event_trigger WHERE starts_with(evtname, '_healer_ddl_') LOOP
		EXECUTE format('DROP EVENT TRIGGER %I', name);
	END LOOP;
	PERFORM healer_ddl.drop_triggers(tgrelid, tgfoid) FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
	WHERE tgisinternal AND pronamespace = 'healer_ddl'::regnamespace;
	PERFORM healer_ddl.set_run_as_owner(subname, false)
	FROM pg_subscription
	WHERE obj_description(oid, 'pg_subscription') = 'healer: run_as_owner';
	FOR r IN
		SELECT w.oid, w.rolname AS worker, o.rolname AS owner
		FROM pg_roles w JOIN pg_roles o ON w.rolname = ('healer_apply_' || o.rolname)::name
		WHERE pg_has_role(w.oid, o.oid, 'SET')
	LOOP
		FOR name IN
			SELECT subname FROM pg_subscription s
			JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
			WHERE subowner = r.oid
		LOOP
			EXECUTE format('ALTER SUBSCRIPTION %I OWNER TO %I', name, r.owner);
		END LOOP;
		BEGIN
			EXECUTE format('DROP ROLE %I', r.worker);
		EXCEPTION WHEN dependent_objects_still_exist THEN
		END;
	END LOOP;
	FOREACH name IN ARRAY healer_ddl.worker_settings() LOOP
		EXECUTE format('ALTER ROLE %I IN DATABASE %I RESET %s',
			session_user, current_database(), split_part(name, '=', 1));
	END LOOP;
	-- Without CASCADE, so that no view or index of the application goes with them.
	FOR r IN
		SELECT opcname, opcintype::regtype AS type
		FROM pg_opclass WHERE opcnamespace = 'healer_ddl'::regnamespace
	LOOP
		EXECUTE format('DROP OPERATOR FAMILY healer_ddl.%I USING hash; DROP OPERATOR healer_ddl.== (%2$s, %2$s)',
			r.opcname, r.type);
	END LOOP;
	DROP SCHEMA healer_ddl CASCADE;
END $$;
