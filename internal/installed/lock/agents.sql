-- What the Go package tablelock calls to serve a migration's requests.

-- The transactions that have made requests. Each holds or awaits a real lock: of a replicated table, and then
-- for_tables is set, or that of take_turn().
CREATE OR REPLACE FUNCTION healer_ddl.requesters() RETURNS TABLE (id xid, owner text, pid integer, for_tables boolean)
LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY WITH l AS MATERIALIZED (SELECT * FROM pg_locks
		WHERE CASE locktype WHEN 'transactionid' THEN granted
			WHEN 'advisory' THEN granted AND healer_ddl.is_flag(objid, 'requester')
			ELSE healer_ddl.backs_request(relation, mode) END)
	SELECT x.transactionid, x.virtualtransaction, x.pid, bool_or(held.mode <> 'ShareLock')
	FROM l x JOIN l flag USING (virtualtransaction)
	JOIN l held ON (held.virtualtransaction, held.database) = (x.virtualtransaction, flag.database)
	WHERE flag.classid::text = x.transactionid::text
		AND flag.database = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND CASE WHEN held.relation IS NOT NULL
			THEN held.mode = 'ShareLock' OR healer_ddl.is_replicated(held.relation) END
	GROUP BY x.transactionid, x.virtualtransaction, x.pid;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.backs_request(rel oid, mode text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT mode = CASE rel WHEN 'healer_ddl.turn'::regclass THEN 'ShareLock' ELSE 'ShareUpdateExclusiveLock' END
$$;

-- Lists them for the session that wake_agents() terminates, and keeps that out of the server's log.
CREATE OR REPLACE FUNCTION healer_ddl.await_migrations() RETURNS jsonb LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT set_config('log_min_messages', 'panic', false);
	SELECT jsonb_agg(id::text) FROM healer_ddl.requesters()
$$;

-- Reports whether this session is the one that serves a transaction. If two begin at once, both may step back, and the
-- transaction wakes the agents again.
CREATE OR REPLACE FUNCTION healer_ddl.serves(migration oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF starts_with(current_setting('application_name'), format('healer: lock %s ', migration)) THEN
		RETURN true;
	END IF;
	PERFORM healer_ddl.raise_flag('server', migration::integer, true);
	RETURN NOT EXISTS (SELECT FROM pg_locks JOIN healer_ddl.agent_sessions('') USING (pid)
		WHERE classid = migration AND healer_ddl.is_flag(objid, 'server') AND pid <> pg_backend_pid());
END $$;

-- Gives a transaction an answer, and returns its state and its requests. It is NULL if another agent serves it.
CREATE OR REPLACE FUNCTION healer_ddl.answer_migration(migration xid, answer text) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	next bigint := pg_snapshot_xmax(pg_current_snapshot())::text;
	wide xid8 := (next + (migration::text::bigint - next)::bit(32)::integer)::text;
	asked jsonb;
BEGIN
	IF NOT healer_ddl.serves(migration::text::oid) THEN
		RETURN NULL;
	END IF;
	PERFORM set_config('application_name', left(format('healer: lock %s %s', migration, answer), 63), false);
	WITH l AS MATERIALIZED (SELECT classid, objid, objid::bigint AS key, relation, mode, pid FROM pg_locks
		WHERE granted AND virtualtransaction = (SELECT owner FROM healer_ddl.requesters() WHERE id = migration))
	SELECT jsonb_build_object('name', healer_ddl.migration_name(migration),
		'attempt', (SELECT min(classid::bigint) FROM l WHERE healer_ddl.is_flag(objid, 'attempt')),
		'login', (SELECT pg_get_userbyid(usesysid) FROM l, pg_stat_get_activity(l.pid) WHERE l.pid > 0 LIMIT 1),
		'build', (SELECT jsonb_build_object('pid', a.pid, 'began', query_start)
			FROM l, pg_stat_get_activity(l.pid) a WHERE healer_ddl.is_flag(objid, 'builds') LIMIT 1),
		'tables', jsonb_agg(
			jsonb_build_object('id', classid::bigint, 'request', key & ~3, 'readable', key & 1 > 0,
				'optional', key & 2 > 0, 'turn', classid = 'healer_ddl.turn'::regclass)
			ORDER BY key))
	INTO asked FROM l WHERE key & ~3 IN (SELECT key FROM l WHERE classid = 0)
		AND classid IN (SELECT relation FROM l WHERE healer_ddl.backs_request(relation, mode));
	-- The status is read last, or a commit could pass for the withdrawal of all requests.
	RETURN asked || jsonb_build_object('status', pg_xact_status(wide));
END $$;

-- Has the next attempt of a migration lock these tables at its first DDL.
CREATE OR REPLACE FUNCTION healer_ddl.note_contention(attempt bigint, tables oid[]) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO healer_ddl.recent (relid, deed, content)
	SELECT unnest(tables), 'contended', to_jsonb(attempt) EXCEPT SELECT relid, deed, content FROM healer_ddl.recent
$$;

-- Sends a record by which apply workers get their passes. A node whose progress is beyond the result has all earlier
-- commits. To every other reader the record comes after nobody.
CREATE OR REPLACE FUNCTION healer_ddl.send_passes() RETURNS pg_lsn LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT healer_ddl.emit('{"kind": "columns", "after": {"node": "", "lsn": "0/0", "at": 0}, "passes": true}');
	SELECT pg_current_wal_insert_lsn()
$$;

-- Opens some gates of a migration and seals others, and returns what an agent has to know of the node. An earlier
-- release that is installed over this one leaves these functions, but would not take the gates.
CREATE OR REPLACE FUNCTION healer_ddl.steer_gates(migration text, opened integer[], sealed integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	seen record;
	gates jsonb;
BEGIN
	PERFORM pg_cancel_backend(pid)
	FROM healer_ddl.agent_sessions('healer: gate ' || migration)
	WHERE opened <> '{}' AND pid = ANY (opened);
	PERFORM healer_ddl.raise_flag('steers', hashtext(migration), true);
	PERFORM healer_ddl.raise_flag('sealed', unnest(sealed), true);
	SELECT count(*) FILTER (WHERE backend_type = 'client backend') AS clients,
		array_agg(pid) FILTER (WHERE coalesce(wait_event_type, 'IO') IN ('IO', 'LWLock')) AS running,
		array_agg(pid) FILTER (WHERE backend_xid IS NOT NULL AND application_name !~ '^healer: waiting'
			AND coalesce(wait_event_type, '') NOT IN ('Lock', 'Activity', 'Client')) AS writing,
		bool_or(application_name = 'healer: gate ' || migration) AS gated
	INTO seen FROM pg_stat_get_activity(NULL);
	IF seen.gated THEN
		SELECT jsonb_object_agg(pid, jsonb_build_object('closed', closed, 'users', ARRAY(
			SELECT unnest(pg_blocking_pids(pid))
			UNION SELECT coalesce(l.pid, 0) FROM healer_ddl.locks() l
				WHERE NOT closed AND relation = rel AND mode ~ '^(Access)?Exclusive'
			EXCEPT SELECT pid FROM healer_ddl.appliers()
			EXCEPT SELECT pid FROM healer_ddl.agent_sessions('healer: gate'))))
		INTO gates FROM healer_ddl.gates() g WHERE g.migration = steer_gates.migration;
	END IF;
	RETURN jsonb_build_object(
		'reusable', true,
		'outdated', healer_ddl.switched_off()
			OR (SELECT strpos(prosrc, 'take_gates') = 0 FROM pg_proc WHERE oid = 'healer_ddl.apply'::regproc),
		'free', current_setting('max_connections')::integer - seen.clients,
		'fences', ARRAY(SELECT roname FROM pg_replication_origin WHERE starts_with(roname, 'healer:fence:')),
		'healing', EXISTS (
			SELECT FROM pg_replication_origin
			WHERE starts_with(roname, format('healer:link:%s:', current_database()))
				AND roname ~ ':(duplicate_key|schema_mismatch):[^:]*$'),
		'decoding', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE active_pid = ANY (seen.running)),
		'progress', (
			SELECT jsonb_object_agg(external_id, remote_lsn) FROM pg_replication_origin_status
			WHERE external_id IS NOT NULL),
		'working', ARRAY(
			SELECT roname FROM healer_ddl.appliers() JOIN pg_replication_origin ON hashtext(roname) = link
			WHERE seen.writing IS NOT NULL AND pid = ANY (seen.writing)),
		'gates', gates);
END $$;
