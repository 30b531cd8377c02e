-- The record of a statement, and what goes with it.

-- Records a statement. more may have: table, the replicated table that it is about, with the columns that it leaves
-- changed; converted, the columns whose values it converts, with their types before; added, its new columns; unlogged
-- or logged, if it leaves the publications or joins them; indexes, by numbered_indexes(); and new, the tables to
-- publish and to subscribe to.
CREATE OR REPLACE FUNCTION healer_ddl.record_statement(sql text, more jsonb DEFAULT '{}') RETURNS uuid
LANGUAGE sql AS $$
	SELECT healer_ddl.record_event_triggers();
	SELECT healer_ddl.emit(jsonb_set(author, '{settings}', (author -> 'settings') || healer_ddl.custom_settings(sql))
		|| jsonb_build_object('kind', 'statement', 'sql', spelled)
		|| jsonb_strip_nulls(more || jsonb_build_object('roles', healer_ddl.named_roles(spelled),
			'migration', coalesce(more ->> 'migration',
				CASE WHEN healer_ddl.all_write() THEN healer_ddl.migration_name(pg_current_xact_id()::xid) END),
			'rights', healer_ddl.rights_of(((author || more) ->> 'role')::name, spelled),
			'owners', CASE
				WHEN healer_ddl.says(sql, 'owned', '^drop\s+owned\M') THEN (
					SELECT coalesce(jsonb_object_agg(object, owner), '{}') FROM healer_ddl.owners())
			END)))
	FROM healer_ddl.author() author, healer_ddl.with_session_user(sql) spelled
$$;

-- The application's own settings that ALTER TABLE reads by name. PostgreSQL lists them nowhere.
CREATE OR REPLACE FUNCTION healer_ddl.custom_settings(sql text) RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT coalesce(jsonb_strip_nulls(jsonb_object_agg(found[1], current_setting(found[1], true))), '{}')
	FROM regexp_matches(sql, 'current_setting\s*\(\s*''(\w+(?:\.\w+)+)''', 'gi') m(found)
	WHERE healer_ddl.mentions(sql, 'current_setting') AND sql ~* '^alter\s+table\M' AND found[1] !~* '^healer'
		AND lower(found[1]) NOT IN (SELECT lower(s.name) FROM pg_settings s)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.about(rel regclass, columns text[] DEFAULT NULL) RETURNS jsonb
LANGUAGE sql STABLE AS $$
	SELECT jsonb_build_object('table', rel::text, 'columns', coalesce(jsonb_object_agg(key, value), '{}'))
	FROM jsonb_each(healer_ddl.columns_of(rel)) WHERE columns IS NULL OR key = ANY (columns)
$$;

-- Whether it would hold up clients if the apply workers built the index that was just built concurrently: it would
-- block the writers of a large table on their nodes.
CREATE OR REPLACE FUNCTION healer_ddl.holds_up_clients(index oid) RETURNS boolean LANGUAGE sql AS $$
	SELECT pg_relation_size(indrelid) > 16 * 1024 * 1024 AND healer_ddl.all_write()
	FROM pg_index WHERE indexrelid = index
$$;

-- Records any other command. made has the tables that it has made,
-- and rel is the first of its objects if that is a relation.
CREATE OR REPLACE FUNCTION healer_ddl.record_command(s healer_ddl.statement, tag text, rel regclass, made regclass[])
RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	sql text := s.sql;
	model oid;
	migration text;
BEGIN
	IF tag = 'CREATE TABLE' AND pg_my_temp_schema() <> 0 THEN
		model := healer_ddl.resolve(
			healer_ddl.name_after(s.code, '^create [^(]*\((?:.*, ?)? ?like ?'), healer_ddl.author());
	END IF;
	IF healer_ddl.says(s.code, 'concurrently', '^create (unique )?index concurrently\M') THEN
		-- An apply worker cannot build concurrently. Agents can, so such an index is left to them, unless later rows
		-- may depend on it.
		IF s.code !~* '^create unique' AND healer_ddl.holds_up_clients(rel) THEN
			RETURN;
		END IF;
		sql := regexp_replace(sql, '\mconcurrently\M', '', 'i');
		migration := healer_ddl.building_migration();
	ELSIF tag = 'ALTER SEQUENCE' AND healer_ddl.settings() -> 'places' <> '0'
		AND s.code ~* ' (increment|start|restart)\M'
	THEN
		-- each node has numbers of its own
		RETURN;
	ELSIF (SELECT relpersistence = 't' FROM pg_class WHERE oid = model) THEN
		sql := healer_ddl.definition(made[1]);
	ELSIF tag = 'CREATE TABLE' THEN
		sql := healer_ddl.with_fixed_bounds(s, made[1]);
	END IF;
	PERFORM healer_ddl.record_statement(sql, CASE WHEN tag = 'CREATE TABLE' THEN healer_ddl.about(made[1]) ELSE '{}' END
		|| jsonb_build_object(
			'new', made::text[], 'indexes', healer_ddl.numbered_indexes(made[1]), 'migration', migration));
	PERFORM healer_ddl.replicate(t), healer_ddl.keep_identities(t) FROM unnest(made) t;
END $$;

-- The new tables in which an extension keeps its users' rows, if they are to follow the primary and the apply workers
-- can write them.
CREATE OR REPLACE FUNCTION healer_ddl.configuration_tables(extension oid) RETURNS SETOF oid LANGUAGE sql AS $$
	SELECT c.oid FROM pg_extension e JOIN pg_class c ON c.oid = ANY (extconfig) JOIN pg_type t ON t.oid = reltype
	WHERE e.oid = extension AND healer_ddl.settings() @> '{"roles": true}'
		AND pg_relation_is_publishable(c.oid) AND age(t.xmin) <= 0
		AND pg_get_replica_identity_index(c.oid) IS NOT NULL AND healer_ddl.may_become(pg_get_userbyid(relowner))
$$;

-- Ends the script of an extension. Its tables are published if a publication has all tables, and then they have to be
-- received as well.
CREATE OR REPLACE FUNCTION healer_ddl.record_extension_tables(extension oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	made regclass[] := ARRAY(
		SELECT objid FROM pg_depend
		WHERE refclassid = 'pg_extension'::regclass AND refobjid = extension AND classid = 'pg_class'::regclass
			AND deptype = 'e'
			AND (EXISTS (SELECT FROM healer_ddl.mesh_publications_of(objid))
				OR objid IN (SELECT healer_ddl.configuration_tables(extension)))
			AND NOT healer_ddl.is_replicated(objid));
BEGIN
	PERFORM healer_ddl.record_statement('', jsonb_build_object('script', 'end', 'new', made::text[]));
	PERFORM healer_ddl.replicate(t) FROM unnest(made) t;
END $$;

-- The tables whose replica identity may have gone with what was dropped.
-- Of an index, the event does not say whose it was.
CREATE OR REPLACE FUNCTION healer_ddl.may_have_lost_keys() RETURNS SETOF oid LANGUAGE sql AS $$
	SELECT to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid
	FROM pg_event_trigger_dropped_objects()
	WHERE object_type = 'table constraint' AND NOT is_temporary
	UNION
	SELECT oid FROM pg_class
	WHERE relreplident = 'i' AND EXISTS (SELECT FROM pg_event_trigger_dropped_objects() WHERE object_type = 'index')
$$;

-- Relations are named anew, because the statement may name some that stay on this node.
CREATE OR REPLACE FUNCTION healer_ddl.record_drop(s healer_ddl.statement, tag text, names text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	muted boolean := healer_ddl.begin_own();
BEGIN
	IF tag ~ '^DROP (TABLE|INDEX|SEQUENCE|VIEW|MATERIALIZED VIEW)$' AND s.sql IS NOT NULL THEN
		s.sql := format('%s IF EXISTS %s%s', tag, names, CASE WHEN s.code ~* '\mcascade$' THEN ' CASCADE' END);
	END IF;
	PERFORM healer_ddl.lock_after(s);
	IF healer_ddl.recorded(s, tag, false) THEN
		PERFORM healer_ddl.record_statement(s.sql, jsonb_build_object('late', healer_ddl.horizon()));
		PERFORM healer_ddl.keep_identities(id) FROM healer_ddl.may_have_lost_keys() id;
	END IF;
	PERFORM healer_ddl.end_own(muted);
END $$;

-- Records any statement but a DROP. state is the result of prepare().
CREATE OR REPLACE FUNCTION healer_ddl.record_end(s healer_ddl.statement, tag text, state jsonb) RETURNS void
LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	author jsonb := healer_ddl.author();
	c record;
BEGIN
	SELECT (array_agg(classid) FILTER (WHERE command_tag = tag))[1] AS class,
		(array_agg(objid) FILTER (WHERE command_tag = tag))[1] AS object,
		(array_agg(objid) FILTER (
			WHERE classid = 'pg_class'::regclass AND (command_tag = tag OR tag <> 'ALTER TABLE')))[1] AS rel,
		array_agg(objid::regclass) FILTER (WHERE command_tag = 'CREATE TABLE') AS tables,
		array_agg(objid) FILTER (WHERE command_tag = 'CREATE SEQUENCE') AS sequences,
		tag LIKE '% EXTENSION' OR bool_or(classid IS NULL OR NOT healer_ddl.stays(classid, objid, objsubid)) AS shared
	INTO c FROM pg_event_trigger_ddl_commands();
	IF tag IN ('GRANT', 'REVOKE') AND s.sql IS NOT NULL THEN
		s.sql := healer_ddl.shared_grant(s);
		c.shared := c.shared AND s.sql IS NOT NULL;
	END IF;
	IF c.shared IS NOT TRUE OR tag = 'ALTER TABLE' AND healer_ddl.switches_local(s, c.rel) THEN
		PERFORM healer_ddl.report_local(c.class, c.object) WHERE tag ~ '^(CREATE|SELECT) ';
		RETURN;
	END IF;
	PERFORM healer_ddl.lock_after(s);
	IF NOT healer_ddl.recorded(s, tag, true) THEN
		RETURN;
	ELSIF tag = 'ALTER TABLE' AND healer_ddl.keeps_snapshot() THEN
		PERFORM healer_ddl.require_current(id)
		FROM (SELECT healer_ddl.tree(c.rel) UNION SELECT relid FROM pg_partition_tree(c.rel)) t(id);
	END IF;
	IF state IS NULL AND tag LIKE ANY ('{ALTER TABLE,% EXTENSION}') AND s.code !~* '\mconcurrently$' THEN
		RAISE serialization_failure USING HINT = 'Run the migration again.',
			MESSAGE = format('healer: the event triggers were switched on or upgraded during this %s', tag);
	ELSIF tag LIKE '% EXTENSION' THEN
		PERFORM healer_ddl.record_extension_tables(c.object);
		RETURN;
	ELSIF tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN
		PERFORM healer_ddl.record_filled_table(c.rel, state = 'true');
	ELSIF tag = 'ALTER TABLE' AND (SELECT relkind IN ('r', 'p') FROM pg_class WHERE oid = c.rel) THEN
		PERFORM healer_ddl.record_alter_table(s, c.rel, nullif(state, 'null'));
	ELSE
		PERFORM healer_ddl.record_command(s, tag, c.rel, c.tables);
	END IF;
	PERFORM healer_ddl.check_column_types(c.object) WHERE tag LIKE ANY ('{CREATE TABLE%,ALTER TABLE,SELECT INTO}');
	PERFORM healer_ddl.record_privileges(author) WHERE author @> '{"delegated": true}' AND tag ~ '^(CREATE|SELECT) ';
	PERFORM healer_ddl.pin_search_paths(author) WHERE tag ~ '^(CREATE|ALTER) (TABLE|DOMAIN|INDEX|FUNCTION)$';
	PERFORM healer_ddl.order_migrated(c.tables::oid[] || c.rel);
	INSERT INTO healer_ddl.pending SELECT 'sequence', unnest(c.sequences);
END $$;
