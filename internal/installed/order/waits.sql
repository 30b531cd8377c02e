-- n1 writes a row, n2 sees that and writes it again, and n3 may get the two in either order. So before a client changes
-- a version of n1, its transaction records "after n1 at LSN",
-- and whoever applies that waits until the node is that far.

-- The replication origin of each peer on this node. It is NULL unless rows are kept in order.
CREATE OR REPLACE FUNCTION healer_ddl.origins() RETURNS jsonb LANGUAGE sql AS $$
	SELECT healer_ddl.settings() -> 'origins' -> coalesce(pg_sequence_last_value('healer_ddl.place'), 0)::text
$$;

-- Records that this transaction comes after all that the node has applied of the peer with that origin, or of every
-- peer if it is NULL. That includes each visible version, because PostgreSQL moves the progress first. To earlier
-- releases, the record is a backfill of no table. The Go package wal knows how its text begins.
CREATE OR REPLACE FUNCTION healer_ddl.come_after(id oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	node text;
	origin text;
	lsn text;
BEGIN
	FOR node, origin, lsn IN
		SELECT key, value, pg_replication_origin_progress(value, false) FROM jsonb_each_text(healer_ddl.origins())
		WHERE pg_replication_origin_oid(value) IS NOT NULL
			AND (id IS NULL
				OR id IN (pg_replication_origin_oid(value), pg_replication_origin_oid('healer:repair:' || key)))
	LOOP
		IF lsn <> coalesce(healer_ddl.noted('after ' || origin), '') AND NOT pg_replication_origin_session_is_setup()
		THEN
			PERFORM healer_ddl.note('after ' || origin, lsn);
			PERFORM healer_ddl.emit(jsonb_build_object('kind', 'columns',
				'after', jsonb_build_object('node', node, 'lsn', lsn, 'at', date_part('epoch', clock_timestamp()))));
		END IF;
	END LOOP;
END $$;

-- For the tables that must have no row trigger; see locks_too_much().
CREATE OR REPLACE FUNCTION healer_ddl.order_statement() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM healer_ddl.come_after(NULL);
	RETURN NULL;
END $$;

-- One origin's transactions are applied one by one, so a record also covers those with older ids, and all that had
-- ended before it. That keeps it cheap to change many rows.
CREATE OR REPLACE FUNCTION healer_ddl.order_change() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	id oid := CASE
		WHEN current_setting('track_commit_timestamp') = 'on' THEN (pg_xact_commit_timestamp_origin(OLD.xmin)).roident
	END;
BEGIN
	IF id <> 0 THEN
		IF age(OLD.xmin) >= healer_ddl.noted('covered ' || id)::integer IS NOT TRUE THEN
			PERFORM healer_ddl.note('covered ' || id,
				least(age(OLD.xmin), age(pg_snapshot_xmin(pg_current_snapshot())::xid) + 1)::text);
			PERFORM healer_ddl.come_after(id);
		END IF;
	END IF;
	IF TG_OP = 'DELETE' THEN
		RETURN OLD;
	END IF;
	RETURN NEW;
END $$;

-- The row is seldom renewed, because clients have to read past the versions that an old snapshot retains.
CREATE OR REPLACE FUNCTION healer_ddl.note_deletion() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	rel oid := coalesce(pg_partition_root(TG_RELID)::oid, TG_RELID);
BEGIN
	PERFORM FROM healer_ddl.deletions WHERE (relid, pid) = (rel, pg_backend_pid()) AND at > now() - interval '10 s';
	IF NOT FOUND AND pg_replication_origin_session_is_setup() AND current_setting('transaction_read_only') = 'off' THEN
		INSERT INTO healer_ddl.deletions VALUES (rel, pg_backend_pid(), clock_timestamp())
		ON CONFLICT (relid, pid) DO UPDATE SET at = excluded.at;
	END IF;
	RETURN OLD;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.order_insert() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM healer_ddl.come_after((pg_xact_commit_timestamp_origin(xmin)).roident) FROM healer_ddl.deletions
	WHERE relid = coalesce(pg_partition_root(TG_RELID)::oid, TG_RELID) AND at > now() - interval '70 s'
		AND current_setting('track_commit_timestamp') = 'on';
	RETURN NULL;
END $$;

-- Whether a subscription's worker has got past an LSN. Its progress does not show a transaction that changed no row.
CREATE OR REPLACE FUNCTION healer_ddl.worker_has_passed(sub oid, lsn pg_lsn) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (
		SELECT FROM pg_stat_get_subscription(NULL) w
		WHERE w.subid = sub AND w.relid IS NULL AND w.leader_pid IS NULL
			AND (w.received_lsn > lsn OR w.latest_end_lsn >= lsn));
END $$;

-- Whether whoever applies a subscription's transactions waits for a lock of this session, perhaps behind others.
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

-- How long this session may wait for a subscription. Nobody waits for a link
-- that Healer relays, or holds for a new primary, because those plans wait for the other links. Nor
-- does a plan wait for a disabled subscription, which it may be going to apply itself, unless that is being healed:
-- such links are applied side by side.
CREATE OR REPLACE FUNCTION healer_ddl.patience(sub oid) RETURNS interval LANGUAGE sql AS $$
	SELECT CASE
		WHEN EXISTS (SELECT FROM pg_replication_origin
			WHERE starts_with(roname, format('healer:link:%s:%s:', current_database(), sub))
				AND roname !~ ':(duplicate_key|schema_mismatch):[^:]*$')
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

-- Carries out a record. A session that has waited in vain waits no more until that LSN has arrived, and leaves the
-- mark that the Go function term.ParseOvertaken reads.
CREATE OR REPLACE FUNCTION healer_ddl.keep_order(node text, lsn pg_lsn, recorded timestamptz) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	origin text := healer_ddl.origins() ->> node;
	setting text := 'healer_ddl.overtaking_' || origin;
	mark text := format('healer:overtaken:%s:%s:%s', current_database(), node, pg_backend_pid());
	-- A table's code can make a setting in this session, but not the mark, which has the node's rows compared.
	in_vain pg_lsn := CASE WHEN pg_replication_origin_oid(mark) > 0 THEN nullif(current_setting(setting, true), '') END;
	progress pg_lsn;
	reached boolean;
BEGIN
	IF pg_replication_origin_oid(origin) IS NULL THEN
		-- it is this node, or one that has left
		RETURN;
	END IF;
	progress := coalesce(pg_replication_origin_progress(origin, false), '0/0');
	reached := progress >= lsn;
	IF current_setting(setting, true) <> '' THEN
		IF reached OR in_vain IS NULL OR progress >= in_vain
			OR healer_ddl.worker_has_passed(substr(origin, 4)::oid, in_vain)
		THEN
			PERFORM set_config(setting, '', false);
			in_vain := NULL;
		END IF;
	END IF;
	IF NOT reached AND in_vain IS NULL THEN
		reached := healer_ddl.await_peer(node, substr(origin, 4)::oid, lsn, recorded);
		PERFORM set_config(setting, lsn::text, false) WHERE NOT reached;
	END IF;
	IF NOT reached THEN
		IF pg_replication_origin_oid(mark) IS NULL THEN
			RAISE WARNING 'healer: changes are applied ahead of earlier ones of %, which have not arrived', node;
			PERFORM pg_replication_origin_create(mark);
		END IF;
	ELSIF current_query() IS NOT NULL THEN
		-- a worker has none
		PERFORM healer_ddl.await_visible(origin, lsn);
	END IF;
END $$;
