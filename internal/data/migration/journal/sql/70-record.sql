-- The event triggers. Each event fires two: note_author() as the client, to note who that is, and right after it one with a
-- superuser's rights. Nobody can call the function of an event trigger, or come between the two.

CREATE OR REPLACE FUNCTION healer_ddl.note_author() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
	noted pg_catalog.text;
BEGIN
	noted := pg_catalog.concat(pg_catalog.set_config('healer_ddl.role', current_user, true),
		pg_catalog.set_config('healer_ddl.path', pg_catalog.current_setting('search_path'), true),
		pg_catalog.set_config('healer_ddl.conforming', pg_catalog.current_setting('standard_conforming_strings'), true));
END $$;

-- How many commands are running whose own commands are not recorded: the script of an extension, or a function of Healer's.
CREATE OR REPLACE FUNCTION healer_ddl.depth() RETURNS integer LANGUAGE sql STABLE AS $$
	SELECT coalesce(nullif(current_setting('healer_ddl.depth', true), ''), '0')::integer
$$;

CREATE OR REPLACE FUNCTION healer_ddl.descend(by integer) RETURNS text LANGUAGE sql AS $$
	SELECT set_config('healer_ddl.depth', (healer_ddl.depth() + by)::text, true)
$$;

-- Whether the triggers are at work. In a database that was restored from a dump they are not, because it has no subscription. Nor are they
-- after an upgrade to a major version whose catalogs they do not know.
CREATE OR REPLACE FUNCTION healer_ddl.active() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN healer_ddl.settings() @> '{"record": true}' AND current_setting('server_version_num')::integer < 190000
		AND NOT pg_replication_origin_session_is_setup() AND EXISTS (SELECT FROM healer_ddl.subscriptions())
		AND NOT healer_ddl.switched_off();
END $$;

-- Whether the running statement is recorded. What is not is left to the agents, which compare the catalogs. finished says
-- that it has made its objects.
DROP FUNCTION IF EXISTS healer_ddl.recorded(healer_ddl.statement, text);
CREATE OR REPLACE FUNCTION healer_ddl.recorded(s healer_ddl.statement, tag text, finished boolean) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF NOT coalesce(nullif(current_setting('healer.record_ddl', true), ''), 'on')::boolean OR tag ~ ' (PUBLICATION|SUBSCRIPTION)$|^REINDEX' THEN
		RETURN false;
	ELSIF healer_ddl.withheld() THEN
		RAISE NOTICE 'healer: this % is not replicated in order with the rows', tag USING
			DETAIL = format('Its record could stop the readers of the slots %s.', healer_ddl.settings() -> 'withheld'), HINT = 'healer doctor says how to prepare them.';
		RETURN false;
	ELSIF healer_ddl.stand_in(current_setting('healer_ddl.role')) IS NOT NULL THEN
		RETURN healer_ddl.delegate(s, tag, finished);
	ELSIF NOT healer_ddl.may_become(current_setting('healer_ddl.role')) THEN
		RAISE NOTICE 'healer: this % is not replicated in order with the rows', tag USING
			DETAIL = format('The owner of the subscriptions cannot SET ROLE to %I.', current_setting('healer_ddl.role')),
			HINT = 'Run migrations as the owner of the tables.';
		RETURN false;
	ELSIF s.sql IS NULL THEN
		RAISE feature_not_supported USING MESSAGE = format('healer: the text of this %s cannot be found, so it cannot be replicated', tag),
			HINT = 'Run it by itself or from PL/pgSQL. After SET healer.record_ddl = off, Healer''s agents carry what the catalogs show of it.';
	END IF;
	RETURN true;
END $$;

-- Records a statement. more may have: table, the replicated table that it is about, with the columns that it leaves changed; converted, the
-- columns whose values it converts, with their types before; added, its new columns; unlogged or logged, if it leaves the
-- publications or joins them; indexes, by numbered_indexes(); and new, the tables to publish and to subscribe to. Any DDL of the triggers
-- themselves changes author(), so after that, more has to have the author too.
CREATE OR REPLACE FUNCTION healer_ddl.record_statement(sql text, more jsonb DEFAULT '{}') RETURNS uuid LANGUAGE sql AS $$
	SELECT healer_ddl.record_event_triggers();
	SELECT healer_ddl.emit(jsonb_set(author, '{settings}', (author -> 'settings') || healer_ddl.custom_settings(sql))
		|| jsonb_build_object('kind', 'statement', 'sql', spelled) || jsonb_strip_nulls(more || jsonb_build_object('roles', healer_ddl.named_roles(spelled),
			'migration', CASE WHEN healer_ddl.all_write() THEN healer_ddl.migration_name(pg_current_xact_id()::xid) END,
			'rights', healer_ddl.rights_of(((author || more) ->> 'role')::name, spelled),
			'owners', CASE WHEN sql ~* '^drop\s+owned\M' THEN (SELECT coalesce(jsonb_object_agg(object, owner), '{}') FROM healer_ddl.owners()) END)))
	FROM healer_ddl.author() author, healer_ddl.with_session_user(sql) spelled
$$;

-- The application's own settings that ALTER TABLE reads by name. PostgreSQL lists them nowhere.
CREATE OR REPLACE FUNCTION healer_ddl.custom_settings(sql text) RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT coalesce(jsonb_strip_nulls(jsonb_object_agg(found[1], current_setting(found[1], true))), '{}')
	FROM regexp_matches(sql, 'current_setting\s*\(\s*''(\w+(?:\.\w+)+)''', 'gi') m(found)
	WHERE sql ~* '^alter\s+table\M' AND found[1] !~* '^healer' AND lower(found[1]) NOT IN (SELECT lower(s.name) FROM pg_settings s)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.about(rel regclass, columns text[] DEFAULT NULL) RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT jsonb_build_object('table', rel::text, 'columns', coalesce(jsonb_object_agg(key, value), '{}'))
	FROM jsonb_each(healer_ddl.columns_of(rel)) WHERE columns IS NULL OR key = ANY (columns)
$$;

-- What ALTER TABLE may change of a table. An altered row of a catalog has another ctid.
CREATE OR REPLACE FUNCTION healer_ddl.shape(rel oid) RETURNS jsonb LANGUAGE sql STABLE STRICT AS $$
	SELECT jsonb_build_object('name', rel::regclass::text, 'replicated', healer_ddl.is_replicated(rel),
		'defaults', healer_ddl.constant_defaults(rel), 'files', (SELECT md5(string_agg(pg_relation_filenode(id)::text, ',' ORDER BY id)) FROM healer_ddl.tree(rel) id),
		'columns', coalesce(jsonb_object_agg(attnum, jsonb_build_object('name', attname, 'type', format_type(atttypid, atttypmod), 'ctid', ctid::text)), '{}'))
	FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped
$$;

-- Whether this transaction has written a recent row that it sees. Its subtransactions have later ids than it has.
CREATE OR REPLACE FUNCTION healer_ddl.is_own(writer xid) RETURNS boolean LANGUAGE sql AS $$
	SELECT CASE WHEN later >= 0 THEN pg_xact_status((own::text::bigint + later)::text::xid8) = 'in progress' ELSE false END
	FROM pg_current_xact_id() own, LATERAL (SELECT age(own::xid)::bigint - age(writer)) distance(later)
$$;

-- A shape is read before ALTER TABLE has its lock. This adds what other transactions have done to the columns while it was waiting.
CREATE OR REPLACE FUNCTION healer_ddl.shape_when_locked(rel oid, before jsonb, after jsonb) RETURNS jsonb LANGUAGE sql STRICT AS $$
	SELECT jsonb_set(before, '{columns}', jsonb_strip_nulls((before -> 'columns') || coalesce(jsonb_object_agg(attnum, after -> 'columns' -> attnum::text), '{}')))
	FROM pg_attribute WHERE attrelid = rel
		AND CASE WHEN before -> 'columns' -> attnum::text IS DISTINCT FROM after -> 'columns' -> attnum::text THEN NOT healer_ddl.is_own(xmin) END
$$;

-- The rows of CREATE TABLE AS reach an apply worker before the end of the command if a publication has all tables, or the table's
-- schema. So the table has to be recorded first, and only a trial shows its columns. It reports whether the trial has worked.
-- The trial's table is dropped, because DDL that is rolled back to a savepoint can make the WAL undecodable. As a replica, the session
-- hides both from the application's event triggers.
CREATE OR REPLACE FUNCTION healer_ddl.announce_table(s healer_ddl.statement, tag text) RETURNS boolean LANGUAGE plpgsql
SET session_replication_role = replica SET client_min_messages = error AS $$
DECLARE
	author jsonb := healer_ddl.author();
	before text := CASE tag WHEN 'SELECT INTO' THEN '(?<!\m(?:insert|merge)\s)\minto\s+(?:unlogged\s+)?(?:table\s+)?' ELSE '^create (?:unlogged )?table ?(?:if not exists ?)?' END;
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
		PERFORM healer_ddl.run(current_setting('healer_ddl.role'), trial || ' WITH NO DATA', author -> 'settings');
	EXCEPTION WHEN OTHERS THEN
		-- the command itself will fail in the same way, unless it has parameters
		RETURN false;
	END;
	-- Another session may have made a table of that name meanwhile, but this one holds no lock on it.
	SELECT oid INTO rel FROM pg_class c WHERE relname = bare AND oid <> ALL (older)
		AND oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock');
	IF NOT FOUND THEN
		-- IF NOT EXISTS
		RETURN true;
	ELSIF EXISTS (SELECT FROM healer_ddl.mesh_publications_of(rel)) AND NOT healer_ddl.stays('pg_class'::regclass, rel, 0) THEN
		record := healer_ddl.about(rel) || jsonb_build_object('sql', healer_ddl.definition(rel), 'new', ARRAY[rel::text]);
	END IF;
	EXECUTE format('DROP TABLE %s', rel);
	IF record IS NOT NULL THEN
		PERFORM healer_ddl.record_statement(record ->> 'sql', record || author);
	END IF;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.at_start() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $$
DECLARE
	context text;
	s healer_ddl.statement;
	state jsonb;
	nests boolean := TG_TAG IN ('CREATE EXTENSION', 'ALTER EXTENSION', 'REFRESH MATERIALIZED VIEW');
	only_locks boolean := TG_TAG ~ '^(DROP .*|CREATE (TABLE|INDEX)|ALTER (TYPE|DOMAIN|SCHEMA))$';
BEGIN
	GET DIAGNOSTICS context = PG_CONTEXT;
	IF TG_TAG IN ('CREATE FUNCTION', 'CREATE PROCEDURE', 'CREATE AGGREGATE', 'CREATE VIEW') THEN
		PERFORM set_config('healer_ddl.oid', healer_ddl.next_oid()::text, true);
		RETURN;
	ELSIF only_locks AND (NOT healer_ddl.all_write() OR healer_ddl.plainly_temporary(TG_TAG, context)) THEN
		RETURN;
	ELSIF TG_TAG = 'CREATE TABLE AS' THEN
		IF healer_ddl.all_temporary(context) AND healer_ddl.text_around(context) COLLATE "C" ~* '\mcreate\M' AND strpos(context, E'\nSQL function') = 0 THEN
			RETURN;
		END IF;
	END IF;
	IF healer_ddl.depth() = 0 AND healer_ddl.active() THEN
		s := healer_ddl.running_statement(TG_TAG, false);
		IF healer_ddl.takes_locks() AND healer_ddl.may_become(current_setting('healer_ddl.role')) THEN
			PERFORM healer_ddl.lock_for(s, strpos(context, E'\n') > 0);
		END IF;
		IF only_locks THEN
			RETURN;
		END IF;
		PERFORM healer_ddl.descend(1);
		IF TG_TAG = 'ALTER TABLE' THEN
			state := healer_ddl.shape(healer_ddl.resolve(healer_ddl.name_after(s.code, '^alter table ?(?:if exists ?)?(?:only\M ?)?'), healer_ddl.author()));
			PERFORM healer_ddl.make_way(s.code, to_regclass(state ->> 'name'), current_setting('healer_ddl.role'));
			IF s.code ~* '\mset unlogged\M' AND healer_ddl.recorded(s, TG_TAG, false) THEN
				PERFORM healer_ddl.unpublish(to_regclass(state ->> 'name'), current_setting('healer_ddl.role'));
			END IF;
		ELSIF nests THEN
			-- before the rows that the script of an extension inserts
			IF TG_TAG ~ 'EXTENSION' AND healer_ddl.recorded(s, TG_TAG, false) THEN
				PERFORM healer_ddl.record_statement(s.sql, '{"script": "begin"}');
			END IF;
		ELSIF s.sql IS NOT NULL AND s.code !~* '(^create|\minto) (global |local )?temp(orary)? ' AND healer_ddl.publishes_unnamed() AND healer_ddl.recorded(s, TG_TAG, false) THEN
			state := to_jsonb(healer_ddl.announce_table(s, TG_TAG));
		END IF;
		PERFORM healer_ddl.descend(-1), set_config('healer_ddl.state', coalesce(state, 'null')::text, true);
	END IF;
	IF nests THEN
		PERFORM healer_ddl.descend(1);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.publishes_unnamed() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM healer_ddl.mesh_publications_of('healer_ddl.journal'::regclass) p WHERE p.puballtables OR p.oid IN (SELECT pnpubid FROM pg_publication_namespace))
$$;

-- The tables whose replica identity may have gone with what was dropped. Of an index, the event does not say whose it was.
CREATE OR REPLACE FUNCTION healer_ddl.may_have_lost_keys() RETURNS SETOF oid LANGUAGE sql AS $$
	SELECT to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid FROM pg_event_trigger_dropped_objects() WHERE object_type = 'table constraint' AND NOT is_temporary
	UNION SELECT oid FROM pg_class WHERE relreplident = 'i' AND EXISTS (SELECT FROM pg_event_trigger_dropped_objects() WHERE object_type = 'index')
$$;

-- Only this event says what was dropped. Relations are named anew, because the statement may name some that stay on this node.
CREATE OR REPLACE FUNCTION healer_ddl.at_drop() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $$
DECLARE
	s healer_ddl.statement;
	names text;
	shown text;
BEGIN
	IF TG_TAG !~ '^DROP ' OR healer_ddl.depth() > 0 THEN
		RETURN;
	END IF;
	SELECT string_agg(object_identity, ', ') INTO names FROM pg_event_trigger_dropped_objects()
	WHERE original AND objsubid = 0 AND NOT is_temporary AND address_names[1] !~ '^(pg_temp|healer_ddl$)' AND NOT healer_ddl.is_local(address_names);
	IF names IS NULL OR NOT healer_ddl.active() THEN
		RETURN;
	END IF;
	s := healer_ddl.running_statement(TG_TAG, false);
	IF TG_TAG ~ '^DROP (TABLE|INDEX|SEQUENCE|VIEW|MATERIALIZED VIEW)$' AND s.sql IS NOT NULL THEN
		s.sql := format('%s IF EXISTS %s%s', TG_TAG, names, CASE WHEN s.code ~* '\mcascade$' THEN ' CASCADE' END);
	END IF;
	IF healer_ddl.recorded(s, TG_TAG, false) THEN
		PERFORM healer_ddl.record_statement(s.sql, jsonb_build_object('late', healer_ddl.horizon()));
		PERFORM healer_ddl.descend(1);
		shown := healer_ddl.hide_commands();
		PERFORM healer_ddl.keep_identities(id) FROM healer_ddl.may_have_lost_keys() id;
		PERFORM healer_ddl.show_commands(shown), healer_ddl.descend(-1);
	END IF;
END $$;

-- DETACH PARTITION CONCURRENTLY leaves the bounds behind as a check, unless another implies them. The other nodes cannot detach
-- concurrently, so they get the table's newest check, and pass it over if they have it.
CREATE OR REPLACE FUNCTION healer_ddl.record_bounds_check(detached regclass) RETURNS uuid LANGUAGE sql STRICT AS $$
	SELECT healer_ddl.record_statement(format('ALTER TABLE %s ADD CONSTRAINT %I %s', detached, conname, pg_get_constraintdef(oid)),
		jsonb_set(healer_ddl.author(), '{settings}', (healer_ddl.author() -> 'settings') || '{"search_path": "", "standard_conforming_strings": "on"}'))
	FROM (SELECT oid, conname FROM pg_constraint WHERE conrelid = detached AND contype = 'c' ORDER BY oid DESC LIMIT 1) newest
	WHERE NOT healer_ddl.stays('pg_constraint'::regclass, oid, 0)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.record_alter_table(s healer_ddl.statement, rel regclass, before jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	after jsonb := healer_ddl.shape(rel);
	rewritten boolean := coalesce(before -> 'files' <> after -> 'files', false);
	partition regclass := healer_ddl.resolve(healer_ddl.name_after(s.code, '\m(?:attach|detach) partition ?'), healer_ddl.author());
	logged boolean := s.code ~* '\mset logged\M' AND rewritten;
	unlogged boolean := s.code ~* '\mset unlogged\M' AND rewritten;
	-- USING allows no subquery, so migrations make temporary functions for it. The other nodes get them for this statement.
	helpers regprocedure[] := ARRAY(SELECT oid FROM pg_proc WHERE s.code ~* '\mtype\M.*\musing\M.*\mpg_temp' AND pronamespace = pg_my_temp_schema() AND prokind = 'f' ORDER BY oid);
	added text[];
	touched text[];
	converted jsonb;
	new regclass;
BEGIN
	before := healer_ddl.shape_when_locked(rel, before, after);
	SELECT coalesce(array_agg(a.value ->> 'name') FILTER (WHERE b.key IS NULL), '{}'), array_agg(coalesce(a.value, b.value) ->> 'name'),
		jsonb_object_agg(a.value ->> 'name', b.value -> 'type') FILTER (WHERE a.key = b.key AND rewritten AND s.code ~* '\mtype\M')
	INTO added, touched, converted
	FROM jsonb_each(after -> 'columns') a FULL JOIN jsonb_each(coalesce(before -> 'columns', after -> 'columns')) b ON b.key = a.key WHERE a.value IS DISTINCT FROM b.value;
	IF (SELECT bool_and(healer_ddl.is_local(parse_ident(rel::text) || c)) FROM unnest(touched) c) THEN
		RETURN;
	END IF;
	new := CASE WHEN logged OR unlogged THEN rel WHEN EXISTS (SELECT FROM healer_ddl.mesh_publications_of(rel)) THEN partition END;
	PERFORM healer_ddl.record_statement(pg_get_functiondef(h)) FROM unnest(helpers) h;
	PERFORM healer_ddl.record_statement(
		CASE WHEN partition IS NULL THEN s.sql ELSE regexp_replace(healer_ddl.with_fixed_bounds(s, partition), '\m(concurrently|finalize)$', '', 'i') END,
		CASE WHEN after @> '{"replicated": true}' THEN healer_ddl.about(rel, coalesce(touched, '{}')) ELSE '{}' END
			|| jsonb_build_object('late', healer_ddl.describe_late(s, rel, before, after), 'converted', converted, 'added', added, 'unlogged', nullif(unlogged, false),
				'logged', nullif(logged, false), 'new', CASE WHEN new IS NOT NULL THEN ARRAY[new::text] END,
				'indexes', healer_ddl.numbered_indexes(CASE WHEN s.code ~* '\mtype\M' THEN rel ELSE partition END)));
	PERFORM healer_ddl.record_statement('DROP FUNCTION ' || string_agg(regexp_replace(h::text, '^pg_temp_\d+', 'pg_temp'), ', ')) FROM unnest(helpers) h HAVING count(*) > 0;
	PERFORM healer_ddl.record_bounds_check(partition) WHERE s.code ~* '\m(concurrently|finalize)$';
	PERFORM healer_ddl.replicate(new);
	PERFORM healer_ddl.keep_identities(id) FROM unnest(ARRAY[rel, new]) id WHERE id IS NOT NULL;
	IF logged THEN
		PERFORM healer_ddl.send_rows(rel, NULL);
	ELSIF added <> '{}' OR converted IS NOT NULL THEN
		PERFORM healer_ddl.send_computed(rel, s, ARRAY(SELECT jsonb_object_keys(converted)), added, rewritten);
	END IF;
	PERFORM healer_ddl.watch_backfills(rel, added);
END $$;

-- Records CREATE TABLE AS and SELECT INTO as the table and its rows: another node could not run the query, or would get other rows.
CREATE OR REPLACE FUNCTION healer_ddl.record_filled_table(rel regclass, announced boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	sent boolean := EXISTS (SELECT FROM healer_ddl.mesh_publications_of(rel));
BEGIN
	IF sent AND announced IS NOT TRUE THEN
		RAISE feature_not_supported USING MESSAGE = format('healer: the query that makes %s has parameters or variables, so it cannot be replicated', rel),
			HINT = 'Create the table first, and fill it with INSERT ... SELECT.';
	ELSIF NOT sent THEN
		PERFORM healer_ddl.record_statement(healer_ddl.definition(rel), healer_ddl.about(rel) || jsonb_build_object('new', ARRAY[rel::text]));
	END IF;
	PERFORM healer_ddl.replicate(rel);
	PERFORM healer_ddl.keep_identities(rel);
	IF NOT sent AND healer_ddl.is_replicated(rel) THEN
		PERFORM healer_ddl.send_rows(rel, NULL);
	END IF;
END $$;

-- Whether it would hold up clients if the apply workers built the index that was just built concurrently: it would block the writers of
-- a large table on their nodes.
CREATE OR REPLACE FUNCTION healer_ddl.holds_up_clients(index oid) RETURNS boolean LANGUAGE sql AS $$
	SELECT pg_relation_size(indrelid) > 16 * 1024 * 1024 AND healer_ddl.all_write() FROM pg_index WHERE indexrelid = index
$$;

-- Records any other command. made has the tables that it has made, and rel is the first of its objects if that is a relation.
CREATE OR REPLACE FUNCTION healer_ddl.record_command(s healer_ddl.statement, tag text, rel regclass, made regclass[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	sql text := s.sql;
BEGIN
	IF s.code ~* '^create (unique )?index concurrently\M' THEN
		-- An apply worker cannot build concurrently. Agents can, so such an index is left to them, unless later rows may depend on it.
		IF s.code !~* '^create unique' AND healer_ddl.holds_up_clients(rel) THEN
			RETURN;
		END IF;
		sql := regexp_replace(sql, '\mconcurrently\M', '', 'i');
	ELSIF tag = 'ALTER SEQUENCE' AND healer_ddl.settings() -> 'places' <> '0' AND s.code ~* ' (increment|start|restart)\M' THEN
		-- each node has numbers of its own
		RETURN;
	ELSIF tag = 'CREATE TABLE' AND (SELECT relpersistence = 't' FROM pg_class
		WHERE oid = healer_ddl.resolve(healer_ddl.name_after(s.code, '^create [^(]*\((?:.*, ?)? ?like ?'), healer_ddl.author())) THEN
		sql := healer_ddl.definition(made[1]);
	ELSIF tag = 'CREATE TABLE' THEN
		sql := healer_ddl.with_fixed_bounds(s, made[1]);
	END IF;
	PERFORM healer_ddl.record_statement(sql, CASE WHEN tag = 'CREATE TABLE' THEN healer_ddl.about(made[1]) ELSE '{}' END
		|| jsonb_build_object('new', made::text[], 'indexes', healer_ddl.numbered_indexes(made[1])));
	PERFORM healer_ddl.replicate(t), healer_ddl.keep_identities(t) FROM unnest(made) t;
END $$;

-- The new tables in which an extension keeps its users' rows, if they are to follow the primary and the apply workers can write them.
CREATE OR REPLACE FUNCTION healer_ddl.configuration_tables(extension oid) RETURNS SETOF oid LANGUAGE sql AS $$
	SELECT c.oid FROM pg_extension e JOIN pg_class c ON c.oid = ANY (extconfig) JOIN pg_type t ON t.oid = reltype
	WHERE e.oid = extension AND healer_ddl.settings() @> '{"roles": true}' AND pg_relation_is_publishable(c.oid) AND age(t.xmin) <= 0
		AND pg_get_replica_identity_index(c.oid) IS NOT NULL AND healer_ddl.may_become(pg_get_userbyid(relowner))
$$;

-- Ends the script of an extension. Its tables are published if a publication has all tables, and then they have to be received as well.
CREATE OR REPLACE FUNCTION healer_ddl.record_extension_tables(extension oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	made regclass[] := ARRAY(SELECT objid FROM pg_depend WHERE refclassid = 'pg_extension'::regclass AND refobjid = extension AND classid = 'pg_class'::regclass
		AND deptype = 'e' AND (EXISTS (SELECT FROM healer_ddl.mesh_publications_of(objid)) OR objid IN (SELECT healer_ddl.configuration_tables(extension)))
		AND NOT healer_ddl.is_replicated(objid));
BEGIN
	PERFORM healer_ddl.record_statement('', jsonb_build_object('script', 'end', 'new', made::text[]));
	PERFORM healer_ddl.replicate(t) FROM unnest(made) t;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.record_end(s healer_ddl.statement, tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	state jsonb := nullif(nullif(current_setting('healer_ddl.state', true), ''), 'null');
	author jsonb := healer_ddl.author();
	c record;
BEGIN
	SELECT (array_agg(objid) FILTER (WHERE command_tag = tag))[1] AS object,
		(array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass AND (command_tag = tag OR tag <> 'ALTER TABLE')))[1] AS rel,
		array_agg(objid::regclass) FILTER (WHERE command_tag = 'CREATE TABLE') AS tables,
		array_agg(objid) FILTER (WHERE command_tag = 'CREATE SEQUENCE') AS sequences
	INTO c FROM pg_event_trigger_ddl_commands() HAVING tag ~ 'EXTENSION' OR bool_or(classid IS NULL OR NOT healer_ddl.stays(classid, objid, objsubid));
	IF NOT FOUND OR NOT healer_ddl.recorded(s, tag, true) THEN
		RETURN;
	ELSIF tag ~ 'EXTENSION' THEN
		PERFORM healer_ddl.record_extension_tables(c.object);
		RETURN;
	ELSIF tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN
		PERFORM healer_ddl.record_filled_table(c.rel, state = 'true');
	ELSIF tag = 'ALTER TABLE' AND (SELECT relkind IN ('r', 'p') FROM pg_class WHERE oid = c.rel) THEN
		PERFORM healer_ddl.record_alter_table(s, c.rel, state);
	ELSE
		PERFORM healer_ddl.record_command(s, tag, c.rel, c.tables);
	END IF;
	PERFORM healer_ddl.record_privileges(author) WHERE tag ~ '^(CREATE|SELECT) ' AND author @> '{"delegated": true}';
	PERFORM healer_ddl.pin_search_paths(author) WHERE tag ~ '^(CREATE|ALTER) (TABLE|DOMAIN|INDEX|FUNCTION)$';
	PERFORM healer_ddl.order_migrated(c.tables::oid[] || c.rel);
	INSERT INTO healer_ddl.pending SELECT 'sequence', unnest(c.sequences);
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.at_end() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $$
DECLARE
	context text;
	s healer_ddl.statement;
	shown text;
BEGIN
	-- The shortest way for temporary tables. at_drop() has recorded a DROP TABLE already, which can harm the journal only by dropping it.
	GET DIAGNOSTICS context = PG_CONTEXT;
	IF TG_TAG = 'DROP TABLE' AND healer_ddl.stands_alone(context) AND to_regclass('healer_ddl.journal') IS NOT NULL THEN
		RETURN;
	ELSIF TG_TAG IN ('CREATE TABLE', 'CREATE TABLE AS') AND (healer_ddl.stands_alone(context) OR healer_ddl.all_temporary(context)) THEN
		PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name <> 'pg_temp';
		IF NOT FOUND THEN
			RETURN;
		END IF;
	END IF;
	IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_setting('healer_ddl.role')) THEN
		PERFORM healer_ddl.protect_journal();
		-- see hide_ordinary_objects()
		LOCK healer_ddl.skipped IN ROW SHARE MODE;
	END IF;
	IF TG_TAG IN ('CREATE EXTENSION', 'ALTER EXTENSION', 'REFRESH MATERIALIZED VIEW') THEN
		PERFORM healer_ddl.descend(-1);
	END IF;
	IF healer_ddl.depth() > 0 OR NOT healer_ddl.active() THEN
		RETURN;
	END IF;
	s := healer_ddl.running_statement(TG_TAG, true);
	IF TG_TAG !~ '^DROP ' THEN
		PERFORM healer_ddl.descend(1);
		shown := healer_ddl.hide_commands();
		PERFORM healer_ddl.record_end(s, TG_TAG);
		PERFORM healer_ddl.show_commands(shown), healer_ddl.descend(-1);
	ELSIF TG_TAG = 'DROP OWNED' AND healer_ddl.recorded(s, TG_TAG, false) THEN
		-- at_drop() has not fired if it only revokes, and it may run twice
		PERFORM healer_ddl.record_statement(s.sql);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.at_commit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET healer_ddl.depth = 1 SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
BEGIN
	DELETE FROM healer_ddl.pending WHERE ctid = NEW.ctid;
	PERFORM healer_ddl.share_sequence(NEW.object) WHERE NEW.work = 'sequence';
	PERFORM healer_ddl.check_lock() WHERE NEW.work = 'lock';
	RETURN NULL;
END $$;
