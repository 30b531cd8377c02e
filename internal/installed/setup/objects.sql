-- The steps of install/script.sql. intact has the objects that are as this version has left them.

-- Locks some of Healer's tables at a moment when all are free, and if quiet is set, no migration is under way.
CREATE OR REPLACE FUNCTION healer_ddl.lock_when_free(tables regclass[], mode text, quiet boolean) RETURNS void
LANGUAGE plpgsql STRICT AS $$
DECLARE
	deadline timestamptz := clock_timestamp() + '30 s';
	holders integer[];
BEGIN
	WHILE clock_timestamp() < deadline LOOP
		PERFORM pg_stat_clear_snapshot();
		holders := ARRAY(SELECT pid FROM healer_ddl.agent_sessions('healer: ') WHERE quiet AND rest ~ '^(gate|lock)'
			UNION SELECT pid FROM healer_ddl.locks() JOIN pg_stat_subscription USING (pid)
			WHERE quiet AND relation = to_regclass('healer_ddl.skipped'));
		BEGIN
			IF holders = '{}' THEN
				EXECUTE format('LOCK %s IN %s MODE NOWAIT', array_to_string(tables, ', '), mode);
				RETURN;
			END IF;
		EXCEPTION WHEN lock_not_available THEN
			holders := ARRAY(SELECT DISTINCT pid FROM healer_ddl.locks()
				WHERE relation = ANY (tables) AND pid IS DISTINCT FROM pg_backend_pid());
		END;
		PERFORM pg_sleep(0.01);
	END LOOP;
	RAISE lock_not_available USING
		MESSAGE = 'healer: nothing is installed, because healer_ddl has been in use for 30 s',
		DETAIL = format('These processes use it: %s.', array_to_string(holders, ', ', 'a prepared transaction')),
		HINT = 'Run this again when their transactions have ended.';
END $$;

-- Locks all tables that have to change, at once, and drops those that somebody has altered: a crash would empty them
-- too. An upgrade waits for the migrations that are under way, because these keep their state in another form.
CREATE OR REPLACE FUNCTION healer_ddl.take_tables(damaged jsonb, upgrade boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	altered regclass[];
BEGIN
	SELECT array_agg(oid) INTO altered FROM pg_class c
	WHERE relnamespace = 'healer_ddl'::regnamespace AND relkind = 'r' AND relname <> 'journal' AND (
		damaged ? ('relation ' || relname) OR relhasrules OR relrowsecurity OR relchecks > 0
		OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attacl IS NOT NULL));
	PERFORM healer_ddl.lock_when_free(
		altered || array_agg(DISTINCT rel),
		CASE WHEN altered IS NOT NULL OR bool_or(exclusive) THEN 'ACCESS EXCLUSIVE' ELSE 'SHARE ROW EXCLUSIVE' END,
		upgrade IS TRUE)
	FROM healer_ddl.table_commands();
	IF altered IS NOT NULL THEN
		EXECUTE 'DROP TABLE ' || array_to_string(altered, ', ');
	END IF;
END $$;

-- Drops the functions that this version does not have: they are not intact, and the installation has not written them,
-- as it has the event triggers.
CREATE OR REPLACE FUNCTION healer_ddl.drop_leftovers(intact jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE (SELECT coalesce('DROP ROUTINE ' || string_agg(oid::regprocedure::text, ', '), '') FROM pg_proc
		WHERE pronamespace = 'healer_ddl'::regnamespace AND NOT intact ? ('function ' || proname)
			AND proname !~ '^(settings|followed|reserved_roles|recorded_event_triggers|same_text|text_hash)$'
			AND xmin <> (SELECT xmin FROM pg_event_trigger WHERE evtname = '_healer_ddl_end_2'));
END $$;

-- Leaves the event triggers disabled. They fire in the order of their names, so before the application's, whose own
-- commands may build on the recorded one. Later they fire ALWAYS, because migrations set session_replication_role.
CREATE OR REPLACE FUNCTION healer_ddl.fit_event_triggers(intact jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	name text;
	event text;
	function text;
BEGIN
	FOR name IN
		UPDATE pg_depend SET deptype = 'n' FROM pg_event_trigger e JOIN pg_proc p ON p.oid = evtfoid
		WHERE (classid, objid, refobjid) = (e.tableoid, e.oid, p.oid) AND evtevent <> 'login'
			AND (starts_with(evtname, '_healer_ddl_') OR pronamespace = 'healer_ddl'::regnamespace)
			AND NOT intact ? ('event trigger ' || evtname)
		RETURNING evtname
	LOOP
		EXECUTE format('DROP EVENT TRIGGER %I', name);
	END LOOP;
	FOR name, event, function IN VALUES
		('start_1', 'ddl_command_start', 'note_author'), ('start_2', 'ddl_command_start', 'at_start'),
		('drop_1', 'sql_drop', 'note_author'), ('drop_2', 'sql_drop', 'at_drop'),
		('end_1', 'ddl_command_end', 'note_author'), ('end_2', 'ddl_command_end', 'at_end'),
		-- This one is there for its name, which is the last. A restore tries to drop it first, and PostgreSQL's refusal
		-- shows nothing but that name.
		('to_restore: SELECT healer_ddl.restore_command()', 'table_rewrite', 'note_author')
	LOOP
		name := '_healer_ddl_' || name;
		CONTINUE WHEN intact ? ('event trigger ' || name);
		EXECUTE format('CREATE EVENT TRIGGER %I ON %s EXECUTE FUNCTION healer_ddl.%s()', name, event, function);
		EXECUTE format('ALTER EVENT TRIGGER %I DISABLE', name);
	END LOOP;
END $$;

-- The commands that give Healer's tables their triggers and options. exclusive says that one needs the strongest lock.
CREATE OR REPLACE FUNCTION healer_ddl.table_commands() RETURNS TABLE (rel regclass, exclusive boolean, command text)
LANGUAGE sql AS $$
	WITH tables AS (
		SELECT oid::regclass AS rel, * FROM pg_class
		WHERE relnamespace = 'healer_ddl'::regnamespace AND relkind = 'r'),
	wanted AS (
		SELECT rel, name, type, to_regproc('healer_ddl.' || name)::oid AS function, form FROM tables JOIN (VALUES
			('^journal$', 'refuse_forgery', 7, 'TRIGGER %s BEFORE INSERT ON %s FOR EACH ROW'),
			('^journal$', 'apply', 5, 'TRIGGER %s AFTER INSERT ON %s FOR EACH ROW'),
			('^pending$', 'at_commit', 5, 'CONSTRAINT TRIGGER %s AFTER INSERT ON %s INITIALLY DEFERRED FOR EACH ROW'),
			('^(?!journal$)', 'refuse_clients', 30, 'TRIGGER %s BEFORE INSERT OR UPDATE OR DELETE ON %s')
		) w(pattern, name, type, form) ON relname ~ pattern),
	matched AS (
		SELECT w.*, t.oid AS id, tgenabled FROM wanted w LEFT JOIN pg_trigger t
		ON (tgrelid, tgname, tgtype, tgfoid) = (rel, name, type, function) AND tgqual IS NULL
			AND tginitdeferred = (form ~ 'DEFERRED'))
	SELECT rel, true, format('DROP TRIGGER %I ON %s', tgname, rel) FROM tables JOIN pg_trigger t ON tgrelid = rel
	WHERE NOT EXISTS (SELECT FROM matched WHERE id = t.oid) AND NOT healer_ddl.is_repack_trigger(t)
	UNION ALL SELECT rel, false, format('CREATE ' || form || ' EXECUTE FUNCTION healer_ddl.%1$s()', name, rel)
	FROM matched WHERE id IS NULL
	UNION ALL SELECT rel, false, format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %s', rel, name)
	FROM matched WHERE tgenabled IS DISTINCT FROM 'A'
	-- Clients write to these all the time, and would wait while autovacuum shortens them.
	UNION ALL SELECT rel, false, format('ALTER TABLE %s SET (vacuum_truncate = false)', rel)
	FROM tables WHERE relname IN ('journal', 'notes') AND 'vacuum_truncate=false' = ANY (reloptions) IS NOT TRUE
	-- Operators give every table without a key this identity, often by a loop on one node.
	-- So that changes nothing here.
	UNION ALL SELECT rel, true, format('ALTER TABLE %s REPLICA IDENTITY FULL', rel)
	FROM tables WHERE relreplident = 'n'
		OR relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = rel AND indisprimary)
	UNION ALL SELECT rel, true, format('ALTER TABLE %s OWNER TO CURRENT_USER', rel)
	FROM tables WHERE relname <> 'journal' AND relowner NOT IN (SELECT oid FROM pg_roles WHERE rolsuper)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.fit_tables() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE array_to_string(ARRAY(SELECT command FROM healer_ddl.table_commands()), '; ');
	-- Up to release 0.7 a setting decided whether this trigger fires. The second update has all sessions read it again.
	WITH changed AS (
		UPDATE pg_trigger SET tgqual = NULL WHERE tgfoid = 'healer_ddl.fill_row'::regproc AND tgqual IS NOT NULL
		RETURNING tgrelid)
	UPDATE pg_class SET relhastriggers = true WHERE oid IN (TABLE changed);
END $$;
