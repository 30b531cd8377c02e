-- Instances of an application start at once, each beside its node. Their migration tools exclude each other by an
-- advisory lock, which holds on one node only, so each finds the same migration missing. Such twins are known by their
-- first DDL statement. One goes first; the others wait until it has arrived, and fail, so that their tools look again.

-- Waits for the twins of a transaction whose session has an advisory lock. Partitions are made at run time, and
-- the nodes pass over one that they have already. Agents that run no recorder do not know of turns either.
CREATE OR REPLACE FUNCTION healer_ddl.take_turn(s healer_ddl.statement) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	words text[];
BEGIN
	IF s.code ~* '^refresh\M|\mpartition of\M' OR healer_ddl.noted('agent') IS NOT NULL
		OR NOT EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory')
		OR healer_ddl.is_guest(healer_ddl.client_role()) OR pg_sequence_last_value('healer_ddl.asked') = 1
	THEN
		RETURN;
	END IF;
	words := healer_ddl.await_lock(jsonb_build_object('healer_ddl.turn'::regclass::oid, 'turn'), false);
	IF words[2] IN ('held', 'none', 'old', 'mixed') IS NOT TRUE THEN
		PERFORM healer_ddl.note_failed_write() WHERE words[2] = 'yield';
		RAISE serialization_failure USING MESSAGE = 'healer: another node may be running the same migration',
			DETAIL = healer_ddl.explain_answer(words), HINT = 'Start your migration tool again.';
	END IF;
	PERFORM healer_ddl.note('turn', coalesce(words[3], 'alone'));
	PERFORM healer_ddl.refuse_repetition();
END $$;

-- Fails if a twin has arrived since the tool may have read its history. A tool with an advisory lock does that before
-- the transaction. A twin is noted a moment before it commits, and an old snapshot lacks the note of one that has run.
CREATE OR REPLACE FUNCTION healer_ddl.refuse_repetition() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	attempt text := healer_ddl.noted('attempt');
	since timestamptz := now();
	arrived timestamptz := (SELECT max(at) FROM healer_ddl.recent WHERE deed = 'applied' AND content::text = attempt);
BEGIN
	IF healer_ddl.noted('turn') IS NOT NULL THEN
		SELECT greatest(backend_start - interval '1 s', now() - interval '1 min') INTO since
		FROM pg_stat_get_activity(pg_backend_pid());
	END IF;
	IF coalesce(arrived > since, healer_ddl.noted('turn') = 'ran' AND healer_ddl.keeps_snapshot()) THEN
		RAISE serialization_failure USING MESSAGE = 'healer: another node has just run the same migration',
			HINT = 'Start your migration tool again, so that it reads its history anew.';
	END IF;
END $$;

-- Has the commit call announce(), if the transaction has a turn or a lock.
CREATE OR REPLACE FUNCTION healer_ddl.announce_at_commit() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	notes jsonb := (healer_ddl.find_notes()).content;
BEGIN
	IF notes ? 'attempt' AND notes ?| '{turn, agent}' AND NOT notes ? 'announces' THEN
		PERFORM healer_ddl.note('announces', 'on');
		INSERT INTO healer_ddl.pending VALUES ('announce', 0);
	END IF;
END $$;

-- Tells all nodes which migration this is. To releases before 0.8, the record is a backfill of no table.
CREATE OR REPLACE FUNCTION healer_ddl.announce() RETURNS void LANGUAGE sql AS $$
	INSERT INTO healer_ddl.recent VALUES (0, NULL, 'ran', healer_ddl.noted('attempt')::jsonb);
	SELECT healer_ddl.emit(jsonb_build_object('kind', 'columns', 'attempt', healer_ddl.noted('attempt')::jsonb));
	SELECT healer_ddl.note('announces', NULL)
$$;

-- Tells an agent whether this node has a twin of another node's migration: running, or ran within the last hour.
-- A session can show any number, so it counts only for the role that has logged in.
CREATE OR REPLACE FUNCTION healer_ddl.twin(attempt bigint, login name) RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	-- The locks are read first, or a commit in between would hide it.
	PERFORM FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE classid = attempt::oid AND healer_ddl.is_flag(objid, 'attempt') AND usename = login
		AND virtualtransaction IN (SELECT owner FROM healer_ddl.requesters());
	IF FOUND THEN
		RETURN '"running"';
	END IF;
	PERFORM FROM healer_ddl.recent WHERE deed = 'ran' AND content = to_jsonb(attempt);
	RETURN CASE WHEN FOUND THEN '"ran"'::jsonb END;
END $$;
