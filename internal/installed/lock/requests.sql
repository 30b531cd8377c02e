-- A migration asks an agent to lock tables on the other nodes. Neither sees the other's rows before the commit, so the
-- request is a set of advisory locks, and the answer is the application_name of the agent's session:
--   the flag "requester" has the id of a transaction with requests, and "attempt" names its attempt;
--   (table, request) asks for a table. It counts only beside a real lock, which not every role can take. 1 is added to
--   the request's number if readers may go on, and 2 if it is a precaution;
--   the flag "builds" asks to keep the tables locked beyond the commit, until the statement has ended.

CREATE OR REPLACE FUNCTION healer_ddl.takes_locks(role text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.all_write() AND healer_ddl.active() AND NOT healer_ddl.opts_out(role)
$$;

-- How the other nodes call a transaction of this one. It fits into an application_name.
CREATE OR REPLACE FUNCTION healer_ddl.migration_name(id xid) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT format('%s on %s', id, left(healer_ddl.node_name(), 28))
$$;

-- Of two migrations that would wait for each other, that of the first node in name order goes on.
CREATE OR REPLACE FUNCTION healer_ddl.outranks_this_node(migration text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT split_part(migration, ' ', 3) COLLATE "C" < healer_ddl.node_name()
$$;

-- Wakes the agents, and reports whether any may answer. NOTIFY would wait for the commit, so each agent keeps an idle
-- session that is there to be terminated.
CREATE OR REPLACE FUNCTION healer_ddl.wake_agents() RETURNS boolean LANGUAGE sql AS $$
	SELECT setval('healer_ddl.woken', extract(epoch FROM clock_timestamp())::bigint), pg_terminate_backend(pid)
	FROM healer_ddl.agent_sessions('healer: awaiting migrations');
	SELECT abs(extract(epoch FROM clock_timestamp()) - last_value) < 5 FROM healer_ddl.woken
$$;

-- Spares the agents their logins if one has just served a migration, and expects the next. It is NULL if none does.
CREATE OR REPLACE FUNCTION healer_ddl.nudge_agent() RETURNS boolean LANGUAGE sql AS $$
	SELECT setval('healer_ddl.woken', extract(epoch FROM clock_timestamp())::bigint) > 0 AND pg_cancel_backend(pid)
	FROM healer_ddl.agent_sessions('healer: awaiting migrations soon')
$$;

-- The agent's answer to this transaction: the number of a request, a word, and what that is about.
CREATE OR REPLACE FUNCTION healer_ddl.agent_answer(OUT agent text, OUT words text[]) LANGUAGE sql AS $$
	SELECT pg_stat_clear_snapshot();
	SELECT min(pid)::text, string_to_array(min(rest), ' ')
	FROM healer_ddl.agent_sessions(format('healer: lock %s ', pg_current_xact_id()::xid))
$$;

CREATE OR REPLACE FUNCTION healer_ddl.explain_answer(words text[]) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT format(CASE words[2]
		WHEN 'link' THEN 'The changes of %s do not arrive on %s.'
		WHEN 'busy' THEN 'The changes of %s are still being applied on %s.'
		WHEN 'used' THEN 'On %s, a transaction that uses the table is still open (process %s).'
		WHEN 'slow' THEN 'The lock is not yet granted on %s.'
		WHEN 'down' THEN 'Node %s takes no connection, and is neither fenced nor in maintenance.'
		WHEN 'gap' THEN 'The recovery of %s has not finished.'
		WHEN 'back' THEN 'Node %s is rejoining.'
		WHEN 'heal' THEN 'A link to %s is being healed.'
		WHEN 'rival' THEN 'A migration on %s has the lock.'
		WHEN 'twin' THEN 'It is still running on %s.'
		WHEN 'yield' THEN 'Changes of another node wait for this transaction, which has already used their table.'
		WHEN 'lost' THEN 'It has ended on %s.'
		WHEN 'old' THEN 'Node %s has the triggers of an earlier release, or they are switched off; see healer doctor.'
		WHEN 'mixed' THEN 'An agent is of an earlier release.'
		WHEN 'part' THEN
			'Some tables or partitions are left out: '
			'each takes a connection, and the other nodes cannot spare enough.'
		ELSE 'No Healer agent answers in time.'
	END, words[3], coalesce(nullif(words[4], '0'), 'unknown: see pg_prepared_xacts'))
$$;

-- Fails unless the agent still holds what it has granted, or if the transaction has read a table without all its rows.
CREATE OR REPLACE FUNCTION healer_ddl.check_lock() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	answer record := healer_ddl.agent_answer();
	overtaken oid[] := healer_ddl.noted('overtaken');
BEGIN
	IF answer.words[2] = 'lost' OR healer_ddl.noted('agent') <> coalesce(answer.agent, '') THEN
		RAISE serialization_failure USING MESSAGE = 'healer: the migration has lost its lock on the other nodes',
			DETAIL = healer_ddl.explain_answer(answer.words), HINT = 'Run the migration again.';
	ELSIF overtaken IS NOT NULL AND EXISTS (
		SELECT FROM pg_locks
		WHERE pid = pg_backend_pid() AND mode IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
			AND relation = ANY (overtaken))
	THEN
		RAISE serialization_failure USING
			MESSAGE = 'healer: rows of other nodes have arrived after the migration''s snapshot',
			HINT = 'Run the migration again, with the isolation level READ COMMITTED.';
	END IF;
END $$;

-- Whether this session blocks rows that it waits for, or a migration that goes first, as all do while it is modest.
CREATE OR REPLACE FUNCTION healer_ddl.in_the_way(modest boolean) RETURNS boolean LANGUAGE sql AS $$
	SELECT pg_stat_clear_snapshot();
	SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted) AND pg_backend_pid() IN (
		SELECT pid FROM healer_ddl.blockers(ARRAY(SELECT pid FROM healer_ddl.appliers()
			UNION SELECT pid FROM healer_ddl.gates() WHERE modest OR healer_ddl.outranks_this_node(migration))))
$$;

-- Takes the advisory locks of a request, and returns its number. It passes over numbers that a client has locked.
CREATE OR REPLACE FUNCTION healer_ddl.post_request(needs jsonb, optional boolean) RETURNS integer
LANGUAGE plpgsql AS $$
DECLARE
	request integer;
BEGIN
	BEGIN
		request := currval('healer_ddl.requests');
	EXCEPTION WHEN object_not_in_prerequisite_state THEN
		-- it is the session's first, or comes after DISCARD SEQUENCES
		request := nullif((healer_ddl.agent_answer()).words[1], '0');
	END;
	LOOP
		-- nextval() would change the client's lastval()
		request := setval('healer_ddl.requests', CASE WHEN request < 2100000000 THEN request + 4 ELSE 2000000000 END);
		PERFORM FROM jsonb_each_text(needs) WHERE NOT pg_try_advisory_xact_lock_shared(
			key::oid::integer, request + (value = 'share')::integer + 2 * optional::integer);
		-- the last lock says that it is complete
		IF NOT FOUND AND pg_try_advisory_xact_lock_shared(0, request) THEN
			RETURN request;
		END IF;
	END LOOP;
END $$;

-- Makes a request, and returns the last answer. Unless that is "held" or "part", the request is withdrawn. The word is
-- "yield" if the session is in_the_way(). Time that the mesh itself takes moves the deadline, up to grace from now.
CREATE OR REPLACE FUNCTION healer_ddl.request_lock(needs jsonb, optional boolean, deadline timestamptz, grace interval)
RETURNS text[] LANGUAGE plpgsql SET client_min_messages = error AS $$
DECLARE
	request integer;
	ids oid[] := ARRAY(SELECT jsonb_object_keys(needs));
	turn boolean := ids = ARRAY['healer_ddl.turn'::regclass::oid];
	began timestamptz := clock_timestamp();
	looked timestamptz := began;
	woken timestamptz;
	answer record;
	words text[];
	-- The last answer that has named a transaction. Each new turn of the agent begins with others for a moment.
	used text[];
	used_at timestamptz;
BEGIN
	PERFORM healer_ddl.lock_here(unnest(ids),
		CASE WHEN turn THEN 'LOCK %s IN SHARE MODE' ELSE 'LOCK ONLY %s IN SHARE UPDATE EXCLUSIVE MODE' END);
	IF NOT turn AND healer_ddl.keeps_snapshot() AND healer_ddl.noted('overtaken')::oid[] @> ids IS NOT TRUE THEN
		-- so no row arrives unnoticed
		PERFORM healer_ddl.lock_here(key::oid, CASE value WHEN 'share' THEN 'LOCK %s IN SHARE MODE' ELSE 'LOCK %s' END)
		FROM jsonb_each_text(needs);
	END IF;
	deadline := deadline + (clock_timestamp() - began);
	request := healer_ddl.post_request(needs, optional);
	PERFORM pg_stat_clear_snapshot();
	woken := CASE WHEN healer_ddl.nudge_agent() THEN clock_timestamp() ELSE '-infinity' END;
	LOOP
		answer := healer_ddl.agent_answer();
		words := CASE WHEN answer.words[1] = request::text THEN answer.words END;
		IF words[2] IN ('held', 'part') THEN
			PERFORM healer_ddl.note('agent', coalesce(healer_ddl.noted('agent'), answer.agent)) WHERE NOT turn;
			RETURN words;
		ELSIF answer.agent IS NULL AND clock_timestamp() > woken + '1 s' THEN
			words := CASE WHEN NOT healer_ddl.wake_agents() THEN '{0,none}'::text[] END;
			woken := clock_timestamp();
		ELSIF words IS NOT NULL AND NOT (turn AND words[2] = 'slow') AND looked > began + '50 ms'
			AND healer_ddl.in_the_way(turn)
		THEN
			words := '{0,yield}';
		ELSIF deadline < began + (CASE coalesce(words[2], 'slow')
			WHEN 'busy' THEN grace WHEN 'slow' THEN least(grace, '15 s') END)
		THEN
			deadline := deadline + (clock_timestamp() - looked);
		END IF;
		looked := clock_timestamp();
		IF words[2] = 'used' THEN
			used := words;
			used_at := looked;
		ELSIF words[2] IN ('slow', 'busy', 'link') AND looked < used_at + '2 s' THEN
			words := used;
		END IF;
		EXIT WHEN words[2] IN ('none', 'yield', 'idle', 'old', 'mixed', 'lost', 'rival') OR looked > deadline;
		PERFORM pg_sleep(least(extract(epoch FROM looked - began) / 50 + 0.005, 0.05));
	END LOOP;
	RAISE SQLSTATE 'HL000';
EXCEPTION WHEN SQLSTATE 'HL000' THEN
	RETURN words;
END $$;

-- Repeats a request for as long as it helps to step back, and returns the last answer.
CREATE OR REPLACE FUNCTION healer_ddl.await_lock(needs jsonb, optional boolean) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
	timeout interval := nullif(current_setting('lock_timeout')::interval, '0');
	-- With a lock it waits less, because clients and recoveries wait too. Its next attempt asks for all tables at once.
	holds boolean := EXISTS (
		SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock' AND needs ? relation::text);
	granted boolean := healer_ddl.noted('agent') IS NOT NULL;
	patience interval := least(coalesce(timeout, '30 s'), CASE WHEN holds OR granted THEN interval '5 s' END);
	deadline timestamptz := clock_timestamp() + greatest(CASE WHEN NOT optional THEN patience END, '2 s');
	-- A lock_timeout is meant for other transactions. One server would not have to wait for its agents and links.
	grace interval := CASE WHEN holds OR granted THEN '5 s' WHEN optional OR timeout > '0' THEN '15 s' ELSE '1 h' END;
	rival text;
	words text[];
BEGIN
	PERFORM healer_ddl.raise_flag('attempt', healer_ddl.noted('attempt')::integer);
	PERFORM healer_ddl.raise_flag('requester', pg_current_xact_id()::xid::text::oid::integer);
	LOOP
		PERFORM pg_stat_clear_snapshot();
		SELECT migration INTO rival FROM healer_ddl.gates() WHERE needs ? rel::text;
		IF NOT FOUND THEN
			words := healer_ddl.request_lock(needs, optional, deadline, grace);
		ELSE
			words := ARRAY['0', 'rival', split_part(rival, ' ', 3)];
			EXIT WHEN healer_ddl.outranks_this_node(rival) AND granted;
		END IF;
		IF words[2] = 'rival' THEN
			PERFORM pg_sleep(0.1);
		ELSE
			EXIT WHEN words[2] IS DISTINCT FROM 'yield';
			PERFORM healer_ddl.note('overtaken',
				(healer_ddl.noted('overtaken')::text[] || ARRAY(SELECT jsonb_object_keys(needs)))::text)
			WHERE healer_ddl.keeps_snapshot();
			FOR attempt IN 1..10 LOOP
				-- until the agent has noted the tables for the next attempt
				PERFORM pg_sleep(0.3);
				EXIT WHEN (healer_ddl.agent_answer()).words[2] = 'noted';
			END LOOP;
			EXIT WHEN healer_ddl.in_the_way(needs ? 'healer_ddl.turn'::regclass::oid::text);
		END IF;
		EXIT WHEN clock_timestamp() > deadline;
	END LOOP;
	RETURN words;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.names_of(needs jsonb) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT left(string_agg(id::oid::regclass::text, ', '), 500) FROM jsonb_object_keys(needs) id
$$;

-- Locks tables on all other nodes until these have applied this transaction. needs has a mode for each OID.
CREATE OR REPLACE FUNCTION healer_ddl.lock_tables(needs jsonb, optional boolean) RETURNS void
LANGUAGE plpgsql STRICT AS $$
DECLARE
	had text[] := healer_ddl.noted('tables');
	tried text[] := CASE WHEN optional THEN healer_ddl.noted('tried') END;
	names text;
	words text[];
BEGIN
	needs := needs - (had || tried || '{}');
	PERFORM healer_ddl.require_current(id::oid) FROM jsonb_object_keys(needs) id;
	names := healer_ddl.names_of(needs);
	IF names IS NOT NULL AND healer_ddl.noted('waived') IS NULL THEN
		words := healer_ddl.await_lock(needs, optional);
		IF words[2] IN ('held', 'part') THEN
			PERFORM healer_ddl.note('tables', (had || ARRAY(SELECT jsonb_object_keys(needs)))::text);
			PERFORM healer_ddl.emit(jsonb_build_object(
				'kind', 'columns', 'migration', healer_ddl.migration_name(pg_current_xact_id()::xid)))
			-- that would open the gates of a concurrent build
			WHERE words[3] IS DISTINCT FROM pg_backend_pid()::text;
		ELSIF optional THEN
			PERFORM healer_ddl.note('tried', (tried || ARRAY(SELECT jsonb_object_keys(needs)))::text);
			RETURN;
		END IF;
		PERFORM healer_ddl.report_lock(names, words) WHERE words[2] IS DISTINCT FROM 'held';
	END IF;
	IF NOT optional AND healer_ddl.noted('agent') IS NOT NULL AND healer_ddl.noted('checks') IS NULL THEN
		PERFORM healer_ddl.note('checks', 'on');
		INSERT INTO healer_ddl.pending VALUES ('lock', 0);
	END IF;
END $$;

-- Tells the client why it lacks a lock. That is an error unless it is of no use to try again.
CREATE OR REPLACE FUNCTION healer_ddl.report_lock(names text, words text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	failure text := format('healer: could not lock %s on all nodes', names);
BEGIN
	PERFORM healer_ddl.check_lock();
	IF words[2] IN ('none', 'old', 'mixed', 'part') THEN
		PERFORM healer_ddl.note('waived', 'on') WHERE words[2] <> 'part';
		RAISE WARNING '%, so rows that they write meanwhile may have to be checked', failure
			USING DETAIL = healer_ddl.explain_answer(words);
	ELSIF words[2] = 'yield' THEN
		PERFORM healer_ddl.note_failed_write();
		RAISE deadlock_detected USING MESSAGE = failure, DETAIL = healer_ddl.explain_answer(words),
			HINT = 'Run the migration again: it then takes the lock earlier. '
				'If it begins with LOCK, TRUNCATE or FOR UPDATE, put SELECT healer_ddl.lock_table(''its name'') first.';
	ELSE
		RAISE lock_not_available USING MESSAGE = failure, DETAIL = healer_ddl.explain_answer(words),
			HINT = 'Run the migration again when that has passed; see healer status.';
	END IF;
END $$;

-- The migration whose lock covers this transaction, if that ends a concurrent build: it is the build's first one.
CREATE OR REPLACE FUNCTION healer_ddl.building_migration() RETURNS text LANGUAGE sql AS $$
	SELECT pg_stat_clear_snapshot();
	SELECT healer_ddl.migration_name(split_part(rest, ' ', 1)::xid) FROM healer_ddl.agent_sessions('healer: lock ')
	WHERE split_part(rest, ' ', 4) = pg_backend_pid()::text AND split_part(rest, ' ', 3) = 'held'
	ORDER BY age(split_part(rest, ' ', 1)::xid) LIMIT 1
$$;
