-- How a node obeys the records of records.sql.

-- Whether a subscription's worker has got past an LSN. Its progress does not show a transaction that changed no row.
CREATE OR REPLACE FUNCTION healer_ddl.worker_has_passed(sub oid, lsn pg_lsn) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (
		SELECT FROM pg_stat_get_subscription(NULL) w
		WHERE w.subid = sub AND w.relid IS NULL AND w.leader_pid IS NULL
			AND (w.received_lsn > lsn OR w.latest_end_lsn >= lsn));
END $$;

-- Whether whoever applies a subscription's transactions waits for a lock of this session, perhaps behind others. Only
-- a record of come_after() can follow changes.
-- A migration's gates wait for it too, and would open if it stepped back for them, or for those in their queue.
CREATE OR REPLACE FUNCTION healer_ddl.holds_up(sub oid) RETURNS boolean LANGUAGE sql AS $$
	WITH RECURSIVE waiting(pid) AS (
		SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock'
			AND (pid IN (SELECT pid FROM pg_stat_subscription WHERE subid = sub)
				OR pid IN (SELECT pid FROM healer_ddl.agent_sessions('healer'))
					AND NOT (SELECT subenabled FROM pg_subscription WHERE oid = sub))
			AND (pid IN (SELECT pid FROM healer_ddl.appliers())
				OR NOT EXISTS (SELECT FROM healer_ddl.gates() WHERE taken))
		UNION SELECT unnest(pg_blocking_pids(pid)) FROM waiting)
	SELECT pg_backend_pid() IN (TABLE waiting)
$$;

-- How long this session may wait for a subscription. Nobody waits for a link that is held for a new primary, because
-- that waits for the other links. Nor does a plan wait for a disabled subscription, which it may be going to apply
-- itself, unless that is being healed or relayed: such links are applied side by side.
CREATE OR REPLACE FUNCTION healer_ddl.patience(sub oid) RETURNS interval LANGUAGE sql AS $$
	SELECT CASE
		WHEN EXISTS (SELECT FROM pg_replication_origin
			WHERE starts_with(roname, format('healer:link:%s:%s:', current_database(), sub))
				AND roname ~ ':earlier_term:[^:]*$')
		THEN interval '0'
		WHEN healer_ddl.in_worker() THEN '30 s'
		WHEN (SELECT subenabled FROM pg_subscription WHERE oid = sub)
			OR EXISTS (SELECT FROM healer_ddl.agent_sessions('healer applies the store of ') WHERE rest = sub::text)
			OR EXISTS (SELECT FROM pg_replication_origin
				WHERE starts_with(roname, format('healer:link:%s:%s:', current_database(), sub)))
		THEN '10 s'
		ELSE '0' END
$$;

CREATE OR REPLACE FUNCTION healer_ddl.worker_is_disabled() RETURNS boolean LANGUAGE sql AS $$
	SELECT EXISTS (
		SELECT FROM pg_stat_subscription w JOIN pg_subscription s ON s.oid = w.subid
		WHERE w.pid = pg_backend_pid() AND NOT s.subenabled)
$$;

-- Rolls the transaction back, so that it is applied again later. A worker is terminated, because an error would count
-- against its subscription, and may disable that.
CREATE OR REPLACE FUNCTION healer_ddl.start_again(node text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE LOG 'healer: a transaction that waits for earlier ones of % is rolled back, and will be applied again', node;
	PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(1) WHERE healer_ddl.in_worker();
	RAISE deadlock_detected USING MESSAGE = format('healer: this transaction blocks an earlier one of %s', node);
END $$;

-- Reports whether the node has applied a peer's transactions up to an LSN, after waiting for that. A worker answers no
-- keepalive meanwhile. If that would cost it its connection, it starts again,
-- until the record is as old as its patience.
CREATE OR REPLACE FUNCTION healer_ddl.await_peer(node text, sub oid, lsn pg_lsn, recorded timestamptz) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
	origin text := 'pg_' || sub;
	began timestamptz := clock_timestamp();
	checked interval := '0';
	waited interval;
	patience interval;
	silent boolean;
BEGIN
	PERFORM set_config('application_name', 'healer: waiting for ' || node, true);
	LOOP
		EXIT WHEN (SELECT remote_lsn >= lsn FROM pg_replication_origin_status WHERE external_id = origin);
		EXIT WHEN healer_ddl.worker_has_passed(sub, lsn);
		waited := clock_timestamp() - began;
		IF waited > checked + '100 ms' THEN
			checked := waited;
			EXIT WHEN NOT EXISTS (SELECT FROM pg_subscription WHERE oid = sub);
			PERFORM pg_stat_clear_snapshot();
			patience := healer_ddl.patience(sub);
			silent := healer_ddl.in_worker()
				AND waited > nullif(current_setting('wal_sender_timeout')::interval, '0') / 2;
			IF healer_ddl.holds_up(sub) OR healer_ddl.worker_is_disabled() THEN
				PERFORM healer_ddl.start_again(node);
			ELSIF waited > patience
				OR silent AND clock_timestamp() NOT BETWEEN recorded - patience AND recorded + patience
			THEN
				RETURN false;
			ELSIF silent THEN
				PERFORM healer_ddl.start_again(node);
			END IF;
		END IF;
		PERFORM pg_sleep(least(extract(epoch FROM waited) / 10 + 0.0005, 0.02));
	END LOOP;
	RETURN true;
END $$;

-- A commit counts as progress just before it is visible. An apply worker finds its rows even so, but a statement of
-- Healer's replay would not.
CREATE OR REPLACE FUNCTION healer_ddl.await_visible(origin text, lsn pg_lsn) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	FOR attempt IN 1..1000 LOOP
		EXIT WHEN pg_replication_origin_progress(origin, false) > lsn;
		PERFORM pg_stat_clear_snapshot();
		EXIT WHEN NOT EXISTS (SELECT FROM pg_stat_get_activity(NULL)
			WHERE (pg_xact_commit_timestamp_origin(backend_xid)).roident = pg_replication_origin_oid(origin));
		PERFORM pg_sleep(0.001);
	END LOOP;
END $$;

-- Carries out a record. A session that has waited in vain leaves the mark that the Go function term.ParseOvertaken
-- reads, and waits no more until the LSN in that mark has arrived.
CREATE OR REPLACE FUNCTION healer_ddl.keep_order(node text, lsn pg_lsn, recorded timestamptz) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	origin text := healer_ddl.origins() ->> node;
	sub oid := substr(origin, 4);
	progress pg_lsn;
	prefix text;
	mark text;
	in_vain pg_lsn;
BEGIN
	IF pg_replication_origin_oid(origin) IS NULL THEN
		-- it is this node, or one that has left
		RETURN;
	END IF;
	progress := coalesce(pg_replication_origin_progress(origin, false), '0/0');
	IF progress < lsn THEN
		prefix := format('healer:overtaken:%s:%s:%s.', current_database(), node, pg_backend_pid());
		mark := (SELECT min(roname) FROM pg_replication_origin WHERE starts_with(roname, prefix));
		in_vain := substr(mark, length(prefix) + 1);
		IF progress < in_vain AND NOT healer_ddl.worker_has_passed(sub, in_vain) THEN
			RETURN;
		ELSIF NOT healer_ddl.await_peer(node, sub, lsn, recorded) THEN
			RAISE WARNING 'healer: changes are applied ahead of earlier ones of %, which have not arrived', node;
			PERFORM pg_replication_origin_drop(mark) WHERE pg_replication_origin_oid(mark) > 0;
			PERFORM pg_replication_origin_create(prefix || lsn);
			RETURN;
		END IF;
	END IF;
	-- a worker has no query
	IF current_query() IS NOT NULL THEN
		PERFORM healer_ddl.await_visible(origin, lsn);
	END IF;
END $$;
