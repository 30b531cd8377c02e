-- The triggers that keep rows in order. They are internal, so no dump and no comparison of schemas has them.
-- None fires BEFORE a row: that would take stronger row locks, and have generated columns computed anew.

-- The full id of a recent transaction; NULL unless this one has written.
CREATE OR REPLACE FUNCTION healer_ddl.widened(id xid) RETURNS bigint LANGUAGE sql STABLE AS $$
	SELECT pg_current_xact_id_if_assigned()::text::bigint + age(pg_current_xact_id_if_assigned()::xid) - age(id)
$$;

-- The condition of order_change(): whether a version is another node's, and lacks a record. It asks for one at once, so
-- a statement over many rows queues the trigger for few of them.
CREATE OR REPLACE FUNCTION healer_ddl.lacks_record(writer xid) RETURNS boolean LANGUAGE plpgsql STABLE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF healer_ddl.widened(writer) >= coalesce(pg_sequence_last_value('healer_ddl.covered'), 0) IS NOT TRUE THEN
		RETURN false;
	ELSIF current_setting('track_commit_timestamp') = 'off' THEN
		RETURN false;
	ELSIF (pg_xact_commit_timestamp_origin(writer)).roident <> 0 THEN
		RETURN healer_ddl.ask_for_record();
	ELSIF age(writer) > 10000 AND clock_timestamp() > statement_timestamp() + '50 ms' THEN
		-- Each such origin may have to be read from a file. A record saves that for the rest of a long statement.
		PERFORM healer_ddl.ask_for_record();
	END IF;
	RETURN false;
END $$;

-- While an applier's transaction is open, no record covers later ones. A statement then needs one of its own, but no
-- more, because its triggers fire after its last row.
CREATE OR REPLACE FUNCTION healer_ddl.order_change() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	statement bigint := hashtextextended(concat(pg_current_xact_id(), ' ', OLD.cmax), 0);
BEGIN
	IF TG_WHEN = 'BEFORE' THEN
		-- the table has the trigger of release 0.7 until an agent can lock it
		PERFORM healer_ddl.come_after(NULL);
	ELSIF statement IS DISTINCT FROM pg_sequence_last_value('healer_ddl.last_served') THEN
		IF healer_ddl.await_record(healer_ddl.widened(OLD.xmin)) THEN
			PERFORM setval('healer_ddl.last_served', statement);
		END IF;
	END IF;
	RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
END $$;

-- A row that is inserted again has no old version, so the last DELETE of any table stands in for it.
CREATE OR REPLACE FUNCTION healer_ddl.note_deletion() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	own bigint := pg_current_xact_id()::text;
BEGIN
	IF own > coalesce(pg_sequence_last_value('healer_ddl.removed'), 0) AND pg_replication_origin_session_is_setup()
		AND current_setting('transaction_read_only') = 'off'
	THEN
		own := setval('healer_ddl.removed', own);
	END IF;
	RETURN OLD;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.order_insert() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF pg_sequence_last_value('healer_ddl.removed') >= coalesce(pg_sequence_last_value('healer_ddl.covered'), 0) THEN
		PERFORM healer_ddl.await_record(pg_sequence_last_value('healer_ddl.removed'));
	END IF;
	RETURN NULL;
END $$;

-- While no recorder answers, as with agents of release 0.7, a statement begins with a record in its own transaction.
-- That misses the versions that arrive while it runs. No other trigger sees a migration that begins with an UPDATE.
CREATE OR REPLACE FUNCTION healer_ddl.order_statement() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF TG_OP = 'TRUNCATE' THEN
		PERFORM healer_ddl.lock_before_truncate(TG_RELID);
		RETURN NULL;
	ELSIF pg_sequence_last_value('healer_ddl.asked') = 1 THEN
		PERFORM healer_ddl.come_after(NULL);
	END IF;
	IF coalesce(nullif(current_setting('healer_ddl.write', true), ''),
		set_config('healer_ddl.write', hashtext(TG_RELID::regclass || current_query())::text, true))
		IN ('again', (pg_sequence_last_value('healer_ddl.failed_write') >> 32)::text)
		OR current_setting('healer.lock_writes', true) <> ''
	THEN
		PERFORM healer_ddl.lock_before_write(TG_RELID);
	END IF;
	RETURN NULL;
END $$;

-- Whether clients choose the values of one of a table's unique keys, and so are likely to use them again.
CREATE OR REPLACE FUNCTION healer_ddl.has_natural_key(rel oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN EXISTS (SELECT FROM pg_index WHERE indrelid = rel AND (indisunique OR indisexclusion) AND NOT EXISTS (
		SELECT FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
		WHERE attrelid = rel AND attnum = ANY (indkey[:indnkeyatts - 1])
			AND (attidentity <> '' OR attgenerated = '' AND starts_with(adbin::text, '{FUNCEXPR'))));
END $$;

-- The functions of the triggers that a table should have, and of those that it has. A session keeps the plans that it
-- made while pg_trigger was empty, and these would read all of it for each table.
CREATE OR REPLACE FUNCTION healer_ddl.order_triggers(rel oid, ordered boolean, OUT wanted text[], OUT present text[])
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	kind "char" := (SELECT relkind FROM pg_class WHERE oid = rel AND relnamespace <> 'healer_ddl'::regnamespace);
	natural_key boolean;
BEGIN
	-- One of release 0.7, or one that somebody has disabled or renamed, gets a suffix, so that it is replaced.
	present := ARRAY(
		SELECT proname || CASE WHEN tgname = '_healer_' || proname
			AND CASE proname WHEN 'order_statement' THEN tgtype & 32 > 0 ELSE tgtype & 2 = 0 END
			AND tgenabled = CASE proname WHEN 'note_deletion' THEN 'R' ELSE 'O' END THEN '' ELSE ' altered' END
		FROM pg_trigger, LATERAL (SELECT proname, pronamespace FROM pg_proc WHERE oid = tgfoid OFFSET 0) p
		WHERE tgrelid = rel AND pronamespace = 'healer_ddl'::regnamespace
			AND (starts_with(proname, 'order_') OR proname = 'note_deletion')
		ORDER BY proname);
	wanted := '{}';
	IF ordered AND kind IN ('r', 'p') THEN
		natural_key := healer_ddl.has_natural_key(rel);
		wanted := array_remove(ARRAY[
			CASE WHEN kind = 'r' AND natural_key THEN 'note_deletion' END,
			CASE WHEN kind = 'r' THEN 'order_change' END,
			CASE WHEN natural_key THEN 'order_insert' END,
			'order_statement'], NULL);
	END IF;
END $$;

-- The tables whose triggers are not as they should be. is_replicated() is too slow to ask about all.
CREATE OR REPLACE FUNCTION healer_ddl.misordered(ordered boolean) RETURNS SETOF regclass LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	WITH replicated(id) AS (SELECT DISTINCT coalesce(relid::oid, part)
		FROM unnest(healer_ddl.replicated_tables()) part LEFT JOIN pg_partition_ancestors(part) ON true WHERE ordered)
	SELECT id FROM replicated r
		FULL JOIN (
			SELECT DISTINCT tgrelid FROM pg_trigger WHERE starts_with(tgname, '_healer_order_')
		) t(id) USING (id),
		healer_ddl.order_triggers(id, r.id IS NOT NULL)
	WHERE CASE
			WHEN wanted <> present
				THEN (healer_ddl.order_triggers(id, ordered AND healer_ddl.is_replicated(id))).wanted <> present
		END
		AND NOT healer_ddl.switched_off()
	ORDER BY id
$$;

CREATE OR REPLACE FUNCTION healer_ddl.set_order_triggers(rel regclass, ordered boolean) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	t record := healer_ddl.order_triggers(rel, ordered);
	name text;
BEGIN
	FOR name IN SELECT unnest(t.present) EXCEPT SELECT unnest(t.wanted) LOOP
		PERFORM healer_ddl.drop_triggers(rel, to_regproc('healer_ddl.' || split_part(name, ' ', 1)));
	END LOOP;
	FOR name IN SELECT unnest(t.wanted) EXCEPT SELECT unnest(t.present) LOOP
		EXECUTE format('CREATE TRIGGER _healer_%1$s ' || CASE name
			WHEN 'order_insert' THEN 'AFTER INSERT ON %2$s'
			WHEN 'order_statement' THEN 'BEFORE UPDATE OR DELETE OR TRUNCATE ON %2$s'
			WHEN 'note_deletion' THEN 'AFTER DELETE ON %2$s FOR EACH ROW'
			ELSE 'AFTER UPDATE OR DELETE ON %2$s FOR EACH ROW WHEN (healer_ddl.lacks_record(OLD.xmin))'
			END || ' EXECUTE FUNCTION healer_ddl.%1$s()', name, rel);
		UPDATE pg_trigger
		SET tgisinternal = true, tgenabled = CASE name WHEN 'note_deletion' THEN 'R' ELSE tgenabled END
		WHERE tgrelid = rel AND tgname = ('_healer_' || name)::name;
	END LOOP;
END $$;

-- Corrects the triggers of those of the tables that it can lock. Clients queue behind a lock that is waited for, so it
-- waits only if it is patient, holds none yet, and meets no long transaction.
CREATE OR REPLACE FUNCTION healer_ddl.order_tables(tables oid[], ordered boolean, patient boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '150ms' SET deadlock_timeout = '50ms' SET enable_seqscan = off SET jit = off AS $$
DECLARE
	t record;
	waits boolean;
	muted boolean;
BEGIN
	FOR t IN SELECT id::regclass, kept, present <@ wanted AS adds FROM unnest(tables) id,
		coalesce(ordered AND healer_ddl.is_replicated(id)) kept, healer_ddl.order_triggers(id, kept)
		WHERE wanted <> present AND NOT healer_ddl.switched_off()
	LOOP
		-- the owner has taken the name
		CONTINUE WHEN EXISTS (SELECT FROM pg_trigger
			WHERE tgrelid = t.id AND NOT tgisinternal AND tgname ~ '^_healer_(order_|note_deletion)');
		waits := patient AND NOT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
			WHERE relation = t.id AND xact_start < now() - interval '1 s' AND backend_type <> 'autovacuum worker'
				AND NOT (t.adds AND mode IN ('AccessShareLock', 'RowShareLock')));
		BEGIN
			PERFORM healer_ddl.lock_here(t.id, concat_ws(' ', 'LOCK ONLY %s',
				CASE WHEN t.adds THEN 'IN SHARE ROW EXCLUSIVE MODE' END, CASE WHEN NOT waits THEN 'NOWAIT' END));
		EXCEPTION WHEN lock_not_available OR deadlock_detected OR undefined_table THEN
			CONTINUE;
		END;
		patient := false;
		muted := healer_ddl.begin_own();
		PERFORM healer_ddl.set_order_triggers(t.id, t.kept);
		PERFORM healer_ddl.end_own(muted);
	END LOOP;
END $$;

-- For the tables that a migration has just made or altered. Agents see to those that it leaves out.
CREATE OR REPLACE FUNCTION healer_ddl.order_migrated(tables oid[]) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.order_tables(ARRAY(SELECT DISTINCT coalesce(relid::oid, id)
		FROM unnest(array_remove(tables, NULL)) id LEFT JOIN pg_partition_ancestors(id) ON true), true, false)
	WHERE healer_ddl.settings() ? 'origins'
$$;
