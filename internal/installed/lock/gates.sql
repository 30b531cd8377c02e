-- A table has to be closed to clients, but not to whoever applies other nodes' rows. No lock mode tells them apart, and
-- a trigger is too late: a client that waited there would hold its lock, and have a plan for the old columns.
--
-- So a gate is a session that waits for the table's lock, and all others queue behind it. It waits for the gatekeeper,
-- which holds a weak lock. To let an applier through, the gatekeeper waits for an advisory lock of that session, its
-- pass. That closes a cycle, which PostgreSQL resolves by moving the applier to the head of the queue: see "soft edges"
-- in src/backend/storage/lmgr/README.

-- The sessions that apply other nodes' transactions. link is a hash of the replication origin's name, and (link, pass)
-- the key of the pass. Healer's own sessions always have one.
CREATE OR REPLACE FUNCTION healer_ddl.appliers() RETURNS TABLE (pid integer, link integer, pass integer)
LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT coalesce(w.pid, p.pid), coalesce(hashtext('pg_' || subid), p.link), p.pass
	FROM pg_stat_get_subscription(NULL) w FULL JOIN (
		SELECT l.pid, classid::integer, min(objid::integer) FROM pg_locks l
		WHERE locktype = 'advisory' AND objsubid = 2 AND mode = 'ShareLock'
			AND classid::integer IN (SELECT hashtext(roname) FROM pg_replication_origin)
		GROUP BY l.pid, classid) p(pid, link, pass) ON p.pid = w.pid
	WHERE w.pid IS NOT NULL OR p.pid IN (SELECT s.pid FROM healer_ddl.agent_sessions('') s);
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.take_pass() RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.raise_flag('pass', hashtext('pg_' || subid), true)
	FROM pg_stat_get_subscription(NULL) WHERE pid = pg_backend_pid()
$$;

-- kept says that the gatekeeper holds the table, and taken that the migration's own transaction does.
CREATE OR REPLACE FUNCTION healer_ddl.gates(just integer DEFAULT NULL)
RETURNS TABLE (pid integer, migration text, rel oid, closed boolean, kept boolean, taken boolean) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY WITH s AS MATERIALIZED (SELECT * FROM healer_ddl.agent_sessions('healer: gate')),
		l AS MATERIALIZED (
			SELECT k.pid, classid, objid, relation, mode, granted FROM pg_locks k
			WHERE EXISTS (TABLE s) AND (locktype = 'advisory' OR relation >= 16384)),
		takers AS MATERIALIZED (
			SELECT m.pid, classid FROM l m WHERE CASE WHEN healer_ddl.is_flag(objid, 'taken')
				THEN m.pid IN (SELECT a.pid FROM healer_ddl.appliers() a) END)
	SELECT g.pid, substr(g.rest, 2), own.classid,
		bool_or(l.pid = g.pid AND NOT l.granted) IS TRUE,
		bool_or(keeper.rest = 'keeper' || g.rest) IS TRUE,
		bool_or(l.granted AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'AccessExclusiveLock')
			AND takers.classid = hashtext(substr(g.rest, 2))::oid) IS TRUE
	FROM s g JOIN l own ON own.pid = g.pid AND healer_ddl.is_flag(own.objid, 'gate')
	LEFT JOIN l ON l.relation = own.classid
	LEFT JOIN s keeper ON keeper.pid = l.pid
	LEFT JOIN takers ON takers.pid = l.pid
	WHERE starts_with(g.rest, ' ') AND g.pid = just IS NOT FALSE
	GROUP BY g.pid, g.rest, own.classid;
END $$;

-- Some sessions, and all for which they wait, up to those that queue behind a gate.
CREATE OR REPLACE FUNCTION healer_ddl.blockers(pids integer[]) RETURNS TABLE (pid integer, gate integer, blocks boolean)
LANGUAGE plpgsql AS $$
DECLARE
	gates integer[] := ARRAY(SELECT g.pid FROM healer_ddl.agent_sessions('healer: gate ') g);
BEGIN
	RETURN QUERY WITH RECURSIVE chain(id, awaited, reached) AS (
		SELECT id, pg_blocking_pids(id), false FROM unnest(pids) id
		UNION SELECT next, pg_blocking_pids(next), true FROM chain, unnest(awaited) next WHERE NOT awaited && gates)
	SELECT id, (SELECT min(g) FROM unnest(awaited) g WHERE g = ANY (gates)), reached FROM chain;
END $$;

-- Is a gate until it is cancelled, or the migration has been applied. It reports whether the node has the table.
CREATE OR REPLACE FUNCTION healer_ddl.close_gate(migration text, name text, readable boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET application_name = ''
SET lock_timeout = 0 SET deadlock_timeout = '100ms' SET log_lock_waits = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	rel regclass := to_regclass(name);
BEGIN
	IF NOT healer_ddl.is_replicated(rel) THEN
		RETURN false;
	END IF;
	PERFORM set_config('application_name', 'healer: gate ' || migration, true);
	PERFORM healer_ddl.raise_flag('gate', rel::oid::integer);
	FOR attempt IN 1..45 LOOP
		PERFORM pg_sleep(0.005 * attempt), pg_stat_clear_snapshot();
		CONTINUE WHEN NOT EXISTS (SELECT FROM healer_ddl.gates(pg_backend_pid()) WHERE kept OR taken);
		PERFORM healer_ddl.lock_here(rel,
			CASE WHEN readable THEN 'LOCK ONLY %s IN EXCLUSIVE MODE' ELSE 'LOCK ONLY %s' END);
		-- This commits ahead of the clients, so their new rows overtake the migration nowhere, not even on a fenced
		-- node. But LOCK lets go of a table that was renamed meanwhile, and then the first of them may be faster.
		PERFORM healer_ddl.come_after(NULL) WHERE NOT readable;
		EXIT;
	END LOOP;
	RETURN true;
EXCEPTION WHEN undefined_table OR invalid_schema_name OR lock_not_available THEN
	PERFORM healer_ddl.come_after(NULL);
	RETURN true;
WHEN query_canceled OR deadlock_detected THEN
	RETURN true;
END $$;

-- Runs a statement that takes a lock, and gives up as soon as PostgreSQL has looked for a deadlock.
CREATE OR REPLACE FUNCTION healer_ddl.try_briefly(statement text) RETURNS void LANGUAGE plpgsql
SET deadlock_timeout = '1ms' SET lock_timeout = '2ms' SET log_lock_waits = off AS $$
BEGIN
	EXECUTE statement;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR query_canceled OR undefined_table THEN
END $$;

-- Lets an applier through for as long as it comes back to one of some gates, but for no more than a moment.
-- A client that has copied its pass would get through with it.
CREATE OR REPLACE FUNCTION healer_ddl.let_through(applier integer, link integer, pass integer, gates integer[])
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	FOR turn IN 1..20 LOOP
		EXIT WHEN NOT gates && pg_blocking_pids(applier);
		PERFORM pg_terminate_backend(pid) FROM pg_locks l
		WHERE (classid, objid, objsubid) = (link::oid, pass::oid, 2) AND pid <> applier AND NOT EXISTS (
			SELECT FROM pg_stat_get_activity(l.pid)
			WHERE backend_type <> 'client backend' OR healer_ddl.is_agent(usesysid));
		EXIT WHEN FOUND;
		PERFORM healer_ddl.try_briefly(format('SELECT pg_advisory_xact_lock(%s, %s)', link, pass));
	END LOOP;
END $$;

-- Ends a session's wait at a gate. An error would count against a worker's subscription, so that is terminated.
CREATE OR REPLACE FUNCTION healer_ddl.turn_away(session integer, migration text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE LOG 'healer: process % is cancelled, because it deadlocks with the migration in transaction %',
		session, migration;
	PERFORM pg_terminate_backend(pid) FROM pg_stat_get_subscription(NULL) WHERE pid = session;
	PERFORM pg_cancel_backend(session) WHERE NOT FOUND;
END $$;

-- Deals with those who wait at a migration's gates, and reports whether there was anything to do. Until a gate is
-- sealed, it may open again, and all appliers pass. Afterwards only the origin's does, because any other has rows of
-- the new form.
CREATE OR REPLACE FUNCTION healer_ddl.tend_gates(migration text, origin text, gates integer[], sealed integer[],
	outranks boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	rivals integer[] := '{}';
	busy boolean := false;
	w record;
BEGIN
	IF NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pid <> ALL (gates)) THEN
		RETURN false;
	ELSIF outranks THEN
		rivals := ARRAY(SELECT pid FROM healer_ddl.requesters() WHERE for_tables);
	END IF;
	FOR w IN WITH a AS MATERIALIZED (SELECT * FROM healer_ddl.appliers())
		SELECT pid, gate, blocks, link, pass, mode, pass IS NOT NULL AND mode !~ '^(Access)?Exclusive' AS can_pass
		FROM healer_ddl.blockers(gates || rivals || ARRAY(SELECT pid FROM a))
		LEFT JOIN a USING (pid)
		JOIN pg_locks USING (pid)
		WHERE gate = ANY (gates) AND NOT granted
	LOOP
		IF w.gate <> ALL (sealed) THEN
			-- a parallel apply worker wants to take it too early
			CONTINUE WHEN w.mode = 'ShareLock' AND w.can_pass;
			CONTINUE WHEN w.link IS NULL AND NOT w.blocks;
			PERFORM pg_cancel_backend(w.gate) WHERE w.can_pass IS NOT TRUE;
		ELSIF w.link IS DISTINCT FROM hashtext(origin) THEN
			PERFORM healer_ddl.turn_away(w.pid, migration) WHERE w.blocks OR w.link IS NULL;
			CONTINUE;
		ELSIF NOT w.can_pass THEN
			-- it has restarted or truncates, so the gates must open, and no client may come first
			PERFORM healer_ddl.turn_away(pid, migration) FROM pg_locks
			WHERE NOT granted AND pid <> w.pid AND pg_blocking_pids(pid) && gates;
			PERFORM pg_cancel_backend(unnest(gates));
		END IF;
		-- the migration takes all sealed gates, one after the other
		PERFORM healer_ddl.let_through(w.pid, w.link, w.pass,
			w.gate || ARRAY(SELECT g FROM unnest(gates) g WHERE ARRAY[g, w.gate] <@ sealed))
		WHERE w.can_pass;
		busy := true;
	END LOOP;
	RETURN busy;
END $$;

-- A digest of the locks that a gatekeeper acts on. It is much cheaper than gates().
CREATE OR REPLACE FUNCTION healer_ddl.lock_digest() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
	RETURN (SELECT sum(hash_record(ROW(pid, relation, classid, objid, waitstart))) FROM pg_lock_status()
		WHERE NOT granted OR locktype = 'advisory');
END $$;

-- Is the gatekeeper of a migration that will arrive under a replication origin. It ends when the agent's session no
-- longer steers. The gates that its flags have sealed get five seconds more, as the migration may be on its way.
CREATE OR REPLACE FUNCTION healer_ddl.keep_gates(migration text, origin text, agent integer) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET application_name = ''
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	outranks boolean := healer_ddl.outranks_this_node(migration);
	seen timestamptz;
	busy timestamptz := clock_timestamp();
	sealed integer[] := '{}';
	holds boolean := false;
	digest bigint;
	due timestamptz;
	flags record;
	g record;
BEGIN
	PERFORM set_config('application_name', 'healer: gatekeeper ' || migration, true);
	LOOP
		BEGIN
			LOOP
				digest := healer_ddl.lock_digest();
				PERFORM pg_stat_clear_snapshot();
				SELECT array_agg(pid) AS pids, bool_or(NOT taken) AS needed,
					array_agg(rel) FILTER (WHERE NOT (kept OR taken)) AS new
				INTO g FROM healer_ddl.gates() t WHERE t.migration = keep_gates.migration;
				SELECT bool_or(healer_ddl.is_flag(objid, 'steers') AND classid = hashtext(migration)::oid) AS steers,
					array_agg(classid::integer) FILTER (WHERE healer_ddl.is_flag(objid, 'sealed')) AS sealed
				INTO flags FROM pg_locks WHERE pid = agent AND locktype = 'advisory';
				IF flags.steers THEN
					seen := clock_timestamp();
					sealed := ARRAY(SELECT DISTINCT unnest(sealed || flags.sealed));
				ELSIF g.pids IS NULL THEN
					RETURN;
				ELSE
					PERFORM pg_cancel_backend(pid) FROM unnest(g.pids) pid
					WHERE pid <> ALL (sealed) OR clock_timestamp() > seen + '5 s';
				END IF;
				EXIT WHEN holds AND g.needed IS NOT TRUE;
				PERFORM healer_ddl.try_briefly(
					format('SELECT healer_ddl.lock_here(%L, %L)', rel, 'LOCK ONLY %s IN ROW SHARE MODE'))
				FROM unnest(g.new) rel;
				holds := holds OR FOUND;
				IF g.pids IS NOT NULL AND healer_ddl.tend_gates(migration, origin, g.pids, sealed, outranks) THEN
					busy := clock_timestamp();
				END IF;
				due := clock_timestamp() + least(4 * (clock_timestamp() - busy), '100 ms');
				LOOP
					PERFORM pg_sleep(least(extract(epoch FROM clock_timestamp() - busy) / 25 + 0.002, 0.03));
					EXIT WHEN clock_timestamp() > due OR healer_ddl.lock_digest() IS DISTINCT FROM digest;
				END LOOP;
			END LOOP;
			-- only a rollback releases a table
			RAISE SQLSTATE 'HL000';
		EXCEPTION WHEN SQLSTATE 'HL000' THEN
			holds := false;
		END;
	END LOOP;
END $$;

-- Takes the gatekeeper's place, in the transaction that applies a migration. A session that holds a lock goes ahead of
-- those who wait for it, so its statements come before the clients', and the gates open at its commit.
CREATE OR REPLACE FUNCTION healer_ddl.take_gates(migration text) RETURNS void LANGUAGE plpgsql STRICT
SET jit = off SET lock_timeout = 0 SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	-- those that it has taken for an earlier statement
	had integer[] := healer_ddl.noted('gates');
	g record;
BEGIN
	PERFORM healer_ddl.raise_flag('taken', hashtext(migration));
	LOOP
		PERFORM pg_stat_clear_snapshot();
		EXIT WHEN NOT EXISTS (
			SELECT FROM healer_ddl.agent_sessions('healer: gate ' || migration) WHERE pid = ANY (had) IS NOT TRUE);
		SELECT string_agg('ONLY ' || rel::regclass, ', ') FILTER (WHERE closed AND NOT taken) AS left,
			bool_or(kept) AS kept,
			array_agg(rel) FILTER (WHERE closed AND taken) AS taken,
			array_agg(pid) FILTER (WHERE closed AND taken) AS pids
		INTO g FROM healer_ddl.gates() t WHERE t.migration = take_gates.migration;
		PERFORM healer_ddl.note('closed', g.taken::text), healer_ddl.note('gates', g.pids::text);
		PERFORM healer_ddl.take_pass();
		EXIT WHEN g.kept IS NOT TRUE;
		EXECUTE coalesce('LOCK ' || g.left || ' IN SHARE MODE', 'SELECT pg_sleep(0.002)');
	END LOOP;
END $$;

-- Whether the lock rules out late rows for the statement that this node has just run. A table that this
-- transaction has made has none either. had is as for mark_late().
CREATE OR REPLACE FUNCTION healer_ddl.was_closed(r jsonb, had oid[]) RETURNS boolean LANGUAGE sql AS $$
	SELECT tables <> '{}' AND healer_ddl.noted('made')::oid[] @> tables IS TRUE
		OR closed IS NOT NULL AND closed || healer_ddl.noted('made')::oid[] @> tables AND NOT EXISTS (
			SELECT FROM pg_replication_origin WHERE starts_with(roname, format('healer:fence:%s:', current_database())))
	FROM CAST(healer_ddl.noted('closed') AS oid[]) closed, array_remove(ARRAY(
		SELECT healer_ddl.tree(to_regclass(r ->> 'table'))
		UNION SELECT id FROM unnest(had) id WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = id)), NULL) tables
$$;
