-- CREATE TABLE AS and SELECT INTO.

CREATE OR REPLACE FUNCTION healer_ddl.publishes_unnamed() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (
		SELECT FROM healer_ddl.mesh_publications_of('healer_ddl.journal'::regclass) p
		WHERE p.puballtables OR p.oid IN (SELECT pnpubid FROM pg_publication_namespace))
$$;

-- The rows of CREATE TABLE AS reach an apply worker before the end of the command if a publication has all tables, or
-- the table's schema. So the table has to be recorded first, and only a trial shows its columns. It reports whether the
-- trial has worked. The trial's table is dropped, because DDL that is rolled back to a savepoint can make the WAL
-- undecodable. Parsing the query can run the client's code, so the trial has the client's rights and settings.
CREATE OR REPLACE FUNCTION healer_ddl.announce_table(s healer_ddl.statement, tag text) RETURNS boolean LANGUAGE plpgsql
SET client_min_messages = error AS $$
DECLARE
	author jsonb := healer_ddl.author();
	before text := CASE tag
		WHEN 'SELECT INTO' THEN '(?<!\m(?:insert|merge)\s)\minto\s+(?:unlogged\s+)?(?:table\s+)?'
		ELSE '^create (?:unlogged )?table ?(?:if not exists ?)?'
	END;
	name text := healer_ddl.name_after(s.code, before);
	bare pg_catalog.name := (parse_ident(name, false))[cardinality(parse_ident(name, false))];
	older oid[] := ARRAY(SELECT oid FROM pg_class WHERE relname = bare);
	trial text := regexp_replace(s.sql, '\mwith\s+(no\s+)?data$', '', 'i');
	rel regclass;
	record jsonb;
BEGIN
	IF tag = 'SELECT INTO' THEN
		trial := format('CREATE %sTABLE %s AS %s', CASE WHEN s.code ~* '\minto unlogged\M' THEN 'UNLOGGED ' END, name,
			regexp_replace(s.sql, before || regexp_replace(name, '(\W)', '\\\1', 'g'), '', 'i'));
	END IF;
	BEGIN
		PERFORM healer_ddl.run(healer_ddl.client_role(), trial || ' WITH NO DATA', author -> 'settings');
	EXCEPTION WHEN OTHERS THEN
		-- the command itself will fail in the same way, unless it has parameters
		RETURN false;
	END;
	-- Another session may have made a table of that name meanwhile, but this one holds no lock on it.
	SELECT oid INTO rel FROM pg_class c WHERE relname = bare AND oid <> ALL (older)
		AND pg_has_role(healer_ddl.client_role(), relowner, 'USAGE')
		AND oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock');
	IF NOT FOUND THEN
		-- IF NOT EXISTS
		RETURN true;
	ELSIF EXISTS (SELECT FROM healer_ddl.mesh_publications_of(rel))
		AND NOT healer_ddl.stays('pg_class'::regclass, rel, 0)
	THEN
		record := healer_ddl.about(rel)
			|| jsonb_build_object('sql', healer_ddl.definition(rel), 'new', ARRAY[rel::text]);
	END IF;
	EXECUTE format('DROP TABLE %s', rel);
	IF record IS NOT NULL THEN
		PERFORM healer_ddl.record_statement(record ->> 'sql', record || author);
	END IF;
	RETURN true;
END $$;

-- Records CREATE TABLE AS and SELECT INTO as the table and its rows:
-- another node could not run the query, or would get other rows.
CREATE OR REPLACE FUNCTION healer_ddl.record_filled_table(rel regclass, announced boolean) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	sent boolean := EXISTS (SELECT FROM healer_ddl.mesh_publications_of(rel));
BEGIN
	IF sent AND announced IS NOT TRUE THEN
		RAISE feature_not_supported USING
			MESSAGE = format(
				'healer: the query that makes %s has parameters or variables, so it cannot be replicated', rel),
			HINT = 'Create the table first, and fill it with INSERT ... SELECT.';
	ELSIF NOT sent THEN
		PERFORM healer_ddl.record_statement(healer_ddl.definition(rel),
			healer_ddl.about(rel) || jsonb_build_object('new', ARRAY[rel::text]));
	END IF;
	PERFORM healer_ddl.replicate(rel);
	PERFORM healer_ddl.keep_identities(rel);
	IF NOT sent AND healer_ddl.is_replicated(rel) THEN
		PERFORM healer_ddl.send_rows(rel, NULL);
	END IF;
END $$;
