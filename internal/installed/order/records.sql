-- n1 writes a row, n2 sees that and writes it again, and n3 may get the two in either order. So before the client of n2
-- commits, a session of an agent, the recorder, commits a record: "after n1 at LSN". Transactions are sent in the order
-- of their commits, and whoever applies the record waits until its node is that far: see waits.sql.

-- The replication origin of each peer on this node. It is NULL unless rows are kept in order.
CREATE OR REPLACE FUNCTION healer_ddl.origins() RETURNS jsonb LANGUAGE sql AS $$
	SELECT healer_ddl.settings() -> 'origins' -> coalesce(pg_sequence_last_value('healer_ddl.place'), 0)::text
$$;

-- Records the node's progress for each peer where it is not the known one, and returns it. That includes each visible
-- version, because PostgreSQL moves the progress first. To releases before 0.7, the record is a backfill of no table.
-- The Go package wal knows how its text begins.
CREATE OR REPLACE FUNCTION healer_ddl.record_progress(known jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	node text;
	lsn text;
BEGIN
	FOR node, lsn IN
		SELECT key, pg_replication_origin_progress(value, false) FROM jsonb_each_text(healer_ddl.origins())
		WHERE pg_replication_origin_oid(value) IS NOT NULL
	LOOP
		CONTINUE WHEN lsn IS NULL OR lsn = known ->> node;
		known := coalesce(known, '{}') || jsonb_build_object(node, lsn);
		PERFORM healer_ddl.emit(jsonb_build_object('kind', 'columns',
			'after', jsonb_build_object('node', node, 'lsn', lsn, 'at', date_part('epoch', clock_timestamp()))));
	END LOOP;
	RETURN known;
END $$;

-- Makes the record in this transaction, as a migration and its gates do. The parameter is for the functions of release
-- 0.7, which may be running during an upgrade.
CREATE OR REPLACE FUNCTION healer_ddl.come_after(id oid) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.note('after', healer_ddl.record_progress(healer_ddl.noted('after')::jsonb)::text)
	WHERE NOT pg_replication_origin_session_is_setup()
$$;

CREATE OR REPLACE FUNCTION healer_ddl.clock() RETURNS bigint LANGUAGE sql AS $$
	SELECT (date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;

-- Asks for a record, and reports whether it is worth waiting for. NOTIFY would wait for the commit, so a recorder's
-- sleep is cancelled. If there is none, the agents are woken to start one. PostgreSQL would warn the client if a
-- process has just ended.
CREATE OR REPLACE FUNCTION healer_ddl.ask_for_record() RETURNS boolean LANGUAGE plpgsql
SET client_min_messages = error AS $$
DECLARE
	now bigint := healer_ddl.clock();
	since bigint := coalesce(pg_sequence_last_value('healer_ddl.asked'), 0);
	due bigint;
	sleeper integer;
BEGIN
	IF since = 0 THEN
		since := setval('healer_ddl.asked', now);
	END IF;
	due := coalesce(pg_sequence_last_value('healer_ddl.recorder_due'), 0);
	IF due - now BETWEEN 0 AND 10100 THEN
		sleeper := pg_sequence_last_value('healer_ddl.recorder_asleep');
		IF sleeper > 0 THEN
			PERFORM setval('healer_ddl.recorder_asleep', 0), pg_stat_clear_snapshot();
			-- pg_write_all_data can set the sequence
			PERFORM pg_cancel_backend(pid) FROM healer_ddl.agent_sessions('healer: recording') WHERE pid = sleeper;
		END IF;
	ELSE
		IF since > 1 AND due < since + 1000 THEN
			-- the agents have not been woken for that request, so their time begins now
			since := setval('healer_ddl.asked', now);
		END IF;
		PERFORM setval('healer_ddl.recorder_asleep', 0),
			setval('healer_ddl.recorder_due', now + CASE since WHEN 1 THEN 10000 ELSE 1000 END);
		PERFORM pg_stat_clear_snapshot();
		PERFORM healer_ddl.wake_agents();
	END IF;
	IF abs(now - since) < 2000 THEN
		RETURN true;
	ELSIF since <> 1 THEN
		PERFORM setval('healer_ddl.asked', 1);
		RAISE LOG 'healer: no agent answers, so rows are kept in order only in part';
	END IF;
	RETURN false;
END $$;

-- Waits until a record covers the transaction with that id, or was begun after all that this one has written. The
-- result is true if only the second holds.
CREATE OR REPLACE FUNCTION healer_ddl.await_record(writer bigint) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
DECLARE
	written bigint := pg_current_wal_insert_lsn() - '0/0';
BEGIN
	WHILE writer >= coalesce(pg_sequence_last_value('healer_ddl.covered'), 0) LOOP
		IF pg_sequence_last_value('healer_ddl.answered') >= written THEN
			RETURN true;
		END IF;
		EXIT WHEN NOT healer_ddl.ask_for_record();
		PERFORM pg_sleep(0.001);
	END LOOP;
	RETURN false;
END $$;

-- The oldest transaction that may yet commit another node's changes. Mostly the oldest of all will do, which is cheaper
-- to find. But a client's long transaction must not keep it at the previous one.
CREATE OR REPLACE FUNCTION healer_ddl.oldest_applying(previous xid8) RETURNS xid8 LANGUAGE plpgsql AS $$
DECLARE
	running pg_snapshot := pg_current_snapshot();
BEGIN
	IF pg_snapshot_xmin(running) > previous THEN
		RETURN pg_snapshot_xmin(running);
	END IF;
	RETURN (SELECT coalesce(min(id), pg_snapshot_xmax(running)) FROM pg_snapshot_xip(running) id
		WHERE id::xid NOT IN (
			SELECT backend_xid FROM pg_stat_get_activity(NULL)
			WHERE backend_xid IS NOT NULL AND pid NOT IN (SELECT pid FROM healer_ddl.appliers())
			UNION ALL SELECT transaction FROM pg_prepared_xacts WHERE NOT starts_with(gid, 'pg_gid_')));
END $$;

-- Sleeps for a moment, and reports whether a record is wanted. Its snapshot holds up VACUUM for no longer than that.
CREATE OR REPLACE FUNCTION healer_ddl.await_asking() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	PERFORM setval('healer_ddl.recorder_due', healer_ddl.clock() + 500),
		setval('healer_ddl.recorder_asleep', pg_backend_pid());
	IF coalesce(pg_sequence_last_value('healer_ddl.asked'), 0) = 0 THEN
		PERFORM pg_sleep(0.1);
	END IF;
	RETURN setval('healer_ddl.recorder_asleep', 0) < pg_sequence_last_value('healer_ddl.asked');
EXCEPTION WHEN query_canceled THEN
	RETURN true;
END $$;

-- One transaction of the recorder. done is the result of the previous one, which has committed by now. It is
-- {} for the first, and NULL for the last.
CREATE OR REPLACE FUNCTION healer_ddl.record_order(done jsonb) RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	answered bigint;
	covered xid8;
BEGIN
	IF done IS NULL THEN
		PERFORM setval('healer_ddl.recorder_due', 0);
		RETURN NULL;
	ELSIF done ? 'answered' THEN
		PERFORM setval('healer_ddl.covered', (done ->> 'covered')::bigint), setval('healer_ddl.asked', 0),
			setval('healer_ddl.answered', (done ->> 'answered')::bigint);
	ELSIF done = '{}' THEN
		-- a cancellation that misses the sleep is no error of the server's
		PERFORM set_config('log_min_messages', 'panic', false);
	END IF;
	IF healer_ddl.await_asking() IS NOT TRUE THEN
		RETURN done - 'answered';
	END IF;
	answered := pg_current_wal_insert_lsn() - '0/0';
	covered := healer_ddl.oldest_applying((done ->> 'covered')::xid8);
	RETURN jsonb_build_object('answered', answered, 'covered', covered::text,
		'progress', healer_ddl.record_progress(nullif(done -> 'progress', 'null')));
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.wants_record() RETURNS boolean LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT pg_sequence_last_value('healer_ddl.asked') > 0 IS TRUE
$$;
