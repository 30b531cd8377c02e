-- On the other nodes a trigger on the journal carries out each record, in the transaction that has the rows around it.

-- Whether a table has the columns as the statement has left them on its author.
-- It is true if the record names no table.
CREATE OR REPLACE FUNCTION healer_ddl.has_outcome(r jsonb) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT NOT r ? 'table' OR coalesce(healer_ddl.columns_of(to_regclass(r ->> 'table')) @> (r -> 'columns'), false)
$$;

-- Empties a table that is about to be logged, and to get the author's rows. Those that replication once brought may be
-- stale, and the author has their present state. Those that this node's clients wrote may exist nowhere else, so they
-- stop the link.
CREATE OR REPLACE FUNCTION healer_ddl.clear_unlogged(rel regclass, role text) RETURNS void LANGUAGE plpgsql STRICT AS $$
BEGIN
	PERFORM healer_ddl.run(role, format('LOCK ONLY %s', rel));
	IF EXISTS (
		SELECT FROM healer_ddl.run_as_owner(rel, format(
			$sql$SELECT '' FROM ONLY %s t
				WHERE coalesce((pg_xact_commit_timestamp_origin(t.xmin)).roident = 0, age(t.xmin) > 0) LIMIT 1$sql$,
			rel), true))
	THEN
		RAISE integrity_constraint_violation USING
			MESSAGE = format('%s has rows that were written on this node, and SET LOGGED would replace them', rel);
	END IF;
	PERFORM healer_ddl.run_as_owner(rel, format('DELETE FROM ONLY %s', rel), false);
END $$;

-- Empties a table that the primary has just made unlogged, as it would be on a standby. Its rows here would go stale,
-- and could violate a constraint that the primary adds later. They are mere copies only if the table is replicated and
-- no other node takes writes.
CREATE OR REPLACE FUNCTION healer_ddl.forget_unlogged(rel regclass, role text) RETURNS void
LANGUAGE plpgsql STRICT AS $$
BEGIN
	PERFORM healer_ddl.run_as_owner(rel, format('DELETE FROM ONLY %s', rel), false) FROM pg_class
	WHERE oid = rel AND relkind = 'r' AND relpersistence = 'u' AND pg_has_role(role, relowner, 'USAGE')
		AND healer_ddl.is_replicated(rel) AND healer_ddl.settings() -> 'places' = '0';
END $$;

-- Runs the statement of a record, and reports whether it has. A node may have the change already, because somebody has
-- made it there too, or may lack an object that only the author had. That is passed over unless rows depend on it; the
-- agents compare the outcome. So is what a superuser's stand-in may not do. PostgreSQL cancels an autovacuum that holds
-- the lock only after deadlock_timeout, so that is the shorter one.
CREATE OR REPLACE FUNCTION healer_ddl.apply_statement(r jsonb) RETURNS boolean
LANGUAGE plpgsql
SET lock_timeout = '250ms' SET deadlock_timeout = '100ms' AS $$
DECLARE
	sql text := r ->> 'sql';
	rel regclass := to_regclass(r ->> 'table');
	had oid[] := CASE WHEN r ? 'late' AND NOT r ? 'table' THEN healer_ddl.replicated_tables() END;
	delegated boolean := r @> '{"delegated": true}';
	unfilled boolean := false;
	written numeric := healer_ddl.catalog_writes();
BEGIN
	IF sql ~* '^refresh\s+materialized\s+view\s+concurrently\M' AND healer_ddl.restricted() THEN
		-- it would need temporary tables
		sql := regexp_replace(sql, '\mconcurrently\M', '', 'i');
	END IF;
	IF r ? 'table' AND r ? 'converted' AND NOT healer_ddl.columns_of(to_regclass(r ->> 'table')) @> (r -> 'converted')
	THEN
		IF healer_ddl.has_outcome(r) THEN
			-- its values would be converted twice
			RETURN false;
		END IF;
		RAISE datatype_mismatch USING
			MESSAGE = format('%s does not have the columns that the statement converts: %s',
				r ->> 'table', r -> 'converted');
	END IF;
	-- Clients queue behind a statement that waits for a lock, so it waits in short turns. In the end the worker lets go
	-- of all its locks. It does so at once if the statement was half done: DDL that is rolled back and repeated can
	-- make this node's WAL undecodable.
	FOR attempt IN 1..20 LOOP
		BEGIN
			PERFORM healer_ddl.backfill(r) WHERE unfilled;
			PERFORM healer_ddl.make_way(sql, rel, r ->> 'role');
			PERFORM healer_ddl.unpublish(rel, r ->> 'role') WHERE r ? 'unlogged';
			PERFORM healer_ddl.clear_unlogged(oid, r ->> 'role') FROM pg_class
			WHERE r ? 'logged' AND oid = to_regclass(r #>> '{new,0}') AND pg_has_role(r ->> 'role', relowner, 'USAGE');
			PERFORM healer_ddl.reassign_owned(r) WHERE r ? 'owners';
			IF delegated AND healer_ddl.needs_superuser(r) THEN
				PERFORM healer_ddl.run_extension(sql, r #>> '{settings,search_path}');
			ELSE
				PERFORM healer_ddl.run(r ->> 'role', sql, coalesce(r -> 'settings', '{}'));
			END IF;
			PERFORM healer_ddl.forget_unlogged(rel, r ->> 'role') WHERE r ? 'unlogged';
			PERFORM healer_ddl.name_indexes(r) WHERE r ? 'indexes';
			PERFORM healer_ddl.watch_backfills(oid, ARRAY(SELECT jsonb_array_elements_text(r -> 'added')))
			FROM pg_class WHERE oid = rel AND r ? 'added' AND pg_has_role(r ->> 'role', relowner, 'USAGE');
			IF r ? 'late' OR sql ~* '^alter\s+(type|schema)\M.*\mrename\M' AND healer_ddl.all_write() THEN
				PERFORM healer_ddl.mark_late(r, had) WHERE NOT healer_ddl.was_closed(r, had);
			END IF;
			RETURN true;
		EXCEPTION
			WHEN not_null_violation OR check_violation THEN
				IF unfilled OR attempt = 20 OR r #> '{late,backfills}' IS NULL THEN
					RAISE;
				END IF;
				unfilled := true;
			WHEN lock_not_available OR deadlock_detected THEN
				IF attempt = 20 OR healer_ddl.catalog_writes() > written THEN
					RAISE;
				END IF;
				PERFORM pg_sleep(0.25);
			WHEN insufficient_privilege THEN
				IF sql ~* '^refresh\s+materialized\s+view\s+concurrently\M' THEN
					-- it needs temporary tables, which the role may not make here
					sql := regexp_replace(sql, '\mconcurrently\M', '', 'i');
				ELSIF delegated AND healer_ddl.has_outcome(r) THEN
					RAISE WARNING 'healer: a schema change of a superuser is passed over: %', SQLERRM
						USING DETAIL = left(sql, 1000);
					RETURN false;
				ELSE
					RAISE;
				END IF;
			WHEN duplicate_table OR duplicate_column OR duplicate_object OR duplicate_function OR duplicate_schema
				OR invalid_table_definition
				OR undefined_table OR undefined_column OR undefined_object OR undefined_function OR invalid_schema_name
			THEN
				IF NOT healer_ddl.has_outcome(r)
					OR SQLSTATE = '42704' AND healer_ddl.lacks_role(r, SQLERRM) AND NOT delegated
				THEN
					RAISE;
				END IF;
				RAISE WARNING 'healer: a schema change of another node is passed over: %', SQLERRM
					USING DETAIL = left(sql, 1000);
				RETURN false;
		END;
	END LOOP;
END $$;

-- Reports whether it has run a statement.
CREATE OR REPLACE FUNCTION healer_ddl.apply_record(r jsonb) RETURNS boolean LANGUAGE plpgsql
SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	ran boolean := false;
	loans text;
	before jsonb := healer_ddl.session_state();
	written jsonb := CASE WHEN r ->> 'script' = 'begin' THEN healer_ddl.writes() END;
BEGIN
	IF r -> 'version' <> '1' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'it was recorded by a newer Healer: '
				'upgrade this node''s agent, or run the SQL of healer grants --readable here';
	ELSIF r ->> 'kind' = 'columns' THEN
		PERFORM healer_ddl.take_columns(r);
		RETURN false;
	END IF;
	PERFORM healer_ddl.end_filling();
	PERFORM healer_ddl.provide_roles(r) WHERE r ? 'roles';
	IF r @> '{"delegated": true}' THEN
		-- the subscriptions may have another owner here
		r := r || jsonb_build_object('role', coalesce(healer_ddl.stand_in(current_user)::text, r ->> 'role'));
	END IF;
	loans := healer_ddl.lend_rights(r) WHERE r ->> 'kind' <> 'rows';
	IF r ->> 'kind' = 'rows' THEN
		INSERT INTO healer_ddl.staged VALUES (r -> 'rows');
		RETURN false;
	ELSIF NOT healer_ddl.may_become(r ->> 'role', session_user) THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('the role %I does not exist, or the owner of the subscription cannot SET ROLE to it',
				r ->> 'role');
	END IF;
	IF r ->> 'kind' = 'statement' THEN
		ran := healer_ddl.apply_statement(r);
		PERFORM healer_ddl.mute_written(written) WHERE ran;
		PERFORM healer_ddl.drop_triggers(tgrelid, tgfoid) FROM healer_ddl.triggers_of('healer_ddl.drop_change')
		WHERE r ->> 'script' = 'end';
		PERFORM healer_ddl.compare_as_text(rel)
		FROM to_regclass(coalesce(r ->> 'identified', r ->> 'table')) rel
		WHERE rel IS NOT NULL;
		PERFORM healer_ddl.replicate(c.oid)
		FROM jsonb_array_elements_text(r -> 'new') name
		JOIN pg_class c ON c.oid = to_regclass(name)
		WHERE pg_has_role(r ->> 'role', c.relowner, 'USAGE')
			OR c.oid IN (
				SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e');
		PERFORM healer_ddl.note('made', (healer_ddl.noted('made')::oid[] || array_agg(rel::oid))::text)
		FROM jsonb_array_elements_text(r -> 'new') name, to_regclass(name) rel
		WHERE healer_ddl.all_write() AND healer_ddl.is_new(rel) HAVING count(*) > 0;
		PERFORM healer_ddl.order_migrated(
			to_regclass(r ->> 'table') || ARRAY(SELECT to_regclass(jsonb_array_elements_text(r -> 'new'))));
	ELSIF r ->> 'kind' = 'values' THEN
		PERFORM healer_ddl.take_rows(r);
	ELSIF r ->> 'kind' = 'missing' THEN
		PERFORM healer_ddl.take_missing_values(r);
	ELSIF r ->> 'kind' = 'sequence' THEN
		PERFORM healer_ddl.number_sequence(r);
	ELSE
		RAISE feature_not_supported USING MESSAGE = format('its kind is unknown: %s', r ->> 'kind');
	END IF;
	PERFORM healer_ddl.clean_session(before);
	EXECUTE loans;
	RETURN ran;
END $$;

-- A transaction may use a value that it has added to an enum of its own, but only if neither statement ran in a
-- subtransaction, as all do whose errors are handled. This runs such a statement outside of one, and reports whether it
-- has. It leaves those to apply_record() that this node has to refuse or to pass over.
CREATE OR REPLACE FUNCTION healer_ddl.apply_enum(r jsonb) RETURNS boolean LANGUAGE plpgsql
SET lock_timeout = '5s' AS $$
DECLARE
	sql text := r ->> 'sql';
	before jsonb;
	parts text[];
	schemas oid[];
	muted boolean;
	loans text;
BEGIN
	IF sql ~* '^(create\s+type\M.*\mas\s+enum|alter\s+type\M.*\madd\s+value)\M' IS NOT TRUE OR r -> 'version' <> '1'
		OR NOT healer_ddl.may_become(r ->> 'role', session_user)
		OR healer_ddl.forgets_origin(current_setting('server_version_num')::integer) AND healer_ddl.in_worker()
	THEN
		RETURN false;
	END IF;
	parts := parse_ident(
		healer_ddl.name_after(regexp_replace(sql, '("[^"]*")|\s*(\.)\s*', '\1\2', 'g'), '^\w+\s+type\s*'), false);
	schemas := CASE
		WHEN cardinality(parts) = 1 THEN healer_ddl.path_of(r)
		ELSE ARRAY(SELECT oid FROM pg_namespace WHERE nspname = parts[cardinality(parts) - 1]::name)
	END;
	IF schemas = '{}' OR (sql ~* '^create') = EXISTS (
		SELECT FROM pg_type
		WHERE typname = parts[cardinality(parts)]::name
			AND typnamespace = ANY (CASE WHEN sql ~* '^create' THEN schemas[:1] ELSE schemas END))
	THEN
		RETURN false;
	END IF;
	before := healer_ddl.session_state();
	muted := healer_ddl.mute_event_triggers();
	PERFORM healer_ddl.end_filling();
	loans := healer_ddl.lend_rights(r);
	PERFORM healer_ddl.run(r ->> 'role',
		regexp_replace(sql, '^(alter(?:"[^"]*"|[^"''$])*\madd\s+value)\M(?!\s+if\M)', '\1 IF NOT EXISTS ', 'i'),
		r -> 'settings');
	PERFORM healer_ddl.clean_session(before);
	EXECUTE loans;
	PERFORM healer_ddl.unmute_event_triggers() WHERE muted;
	RETURN true;
END $$;

-- A record's id and an SQLSTATE in one number, as the Go type Failure reads it.
CREATE OR REPLACE FUNCTION healer_ddl.failure_of(record uuid, code text) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
	SELECT (('x' || left(record::text, 8))::bit(32)::bigint << 30)
		+ sum((ascii(substr(code, i + 1)) - 48)::bigint << (6 * i))::bigint
	FROM generate_series(0, 4) i
$$;

-- Tells the agents why a link stands still. Only a sequence keeps a value through the rollback.
CREATE OR REPLACE FUNCTION healer_ddl.note_failure(record uuid, code text) RETURNS void LANGUAGE sql AS $$
	SELECT setval('healer_ddl.failure', healer_ddl.failure_of(record, code))
	WHERE NOT current_setting('transaction_read_only')::boolean
$$;

-- Notes the first record of a transaction after which the provider may have ended the connection, by the timeout that
-- this node has.
CREATE OR REPLACE FUNCTION healer_ddl.note_if_overdue(record uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	began bigint := extract(epoch FROM transaction_timestamp()) * 1000000;
BEGIN
	IF clock_timestamp() - transaction_timestamp() > nullif(current_setting('wal_sender_timeout')::interval, '0') / 2
		AND (SELECT last_value FROM healer_ddl.overdue) <> began
	THEN
		PERFORM healer_ddl.note_failure(record, 'HL001'), setval('healer_ddl.overdue', began);
	END IF;
END $$;

-- Whether the apply workers of a release lose their replication origin at an error that is caught. Agents then switch
-- the recording off, but records may be on their way already.
CREATE OR REPLACE FUNCTION healer_ddl.forgets_origin(version integer) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT version BETWEEN 160005 AND 160008 OR version BETWEEN 170000 AND 170004
$$;

-- The name of the application tells agents and operators that the worker is at work, however long that takes. A worker
-- answers no keepalive meanwhile. If it meets a slow record for the second time, it has lost its connection over it and
-- would do so for ever, so it leaves the transaction to an agent.
CREATE OR REPLACE FUNCTION healer_ddl.apply() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off
SET application_name = 'healer: schema change' AS $$
DECLARE
	detail text;
	muted boolean;
BEGIN
	IF NOT pg_replication_origin_session_is_setup() THEN
		RETURN NULL;
	ELSIF NEW.record ? 'passes' THEN
		PERFORM healer_ddl.take_pass();
		RETURN NULL;
	ELSIF NEW.record ? 'attempt' THEN
		INSERT INTO healer_ddl.recent VALUES (0, NULL, 'applied', NEW.record -> 'attempt');
		RETURN NULL;
	ELSIF NEW.record ? 'after' THEN
		PERFORM healer_ddl.keep_order(NEW.record #>> '{after,node}', (NEW.record #>> '{after,lsn}')::pg_lsn,
			to_timestamp((NEW.record #>> '{after,at}')::float8));
		RETURN NULL;
	END IF;
	PERFORM healer_ddl.take_gates(NEW.record ->> 'migration');
	IF NEW.id IN (TABLE healer_ddl.skipped) THEN
		DELETE FROM healer_ddl.staged WHERE NEW.record ->> 'kind' = 'values';
		RETURN NULL;
	ELSIF healer_ddl.apply_enum(NEW.record) THEN
		RETURN NULL;
	END IF;
	BEGIN
		IF healer_ddl.forgets_origin(current_setting('server_version_num')::integer) AND healer_ddl.in_worker() THEN
			RAISE SQLSTATE 'HL001' USING
				MESSAGE = 'an apply worker of this release of PostgreSQL could duplicate rows afterwards, '
					'so a Healer agent has to apply it';
		ELSIF (SELECT last_value FROM healer_ddl.failure) = healer_ddl.failure_of(NEW.id, 'HL001')
			AND healer_ddl.in_worker()
		THEN
			RAISE SQLSTATE 'HL001' USING
				MESSAGE = 'it takes longer than wal_sender_timeout allows, so a Healer agent has to apply it';
		END IF;
		-- what the application's event triggers did on the origin arrives by itself
		muted := healer_ddl.mute_event_triggers();
		PERFORM healer_ddl.apply_record(NEW.record);
		PERFORM healer_ddl.unmute_event_triggers() WHERE muted;
		PERFORM healer_ddl.note_if_overdue(NEW.id);
	EXCEPTION WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
		PERFORM healer_ddl.note_failure(NEW.id, SQLSTATE);
		RAISE USING ERRCODE = SQLSTATE, SCHEMA = 'healer_ddl', TABLE = 'journal',
			MESSAGE = 'healer: a schema change of another node cannot be made: ' || SQLERRM,
			DETAIL = concat_ws(' ', nullif(detail, ''), 'The change:',
				left(coalesce(NEW.record ->> 'sql', (NEW.record - 'rows')::text), 1000)),
			HINT = format('It is tried again. To do without it on this node: SELECT healer_ddl.skip(%L)', NEW.id);
	END;
	RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.skip(record uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO healer_ddl.skipped VALUES (record) ON CONFLICT DO NOTHING
$$;
