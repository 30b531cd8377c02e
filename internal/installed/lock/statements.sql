-- What blocks a table's writers on one server does so on all nodes, unless it is known to be harmless. Rows in flight
-- cannot arrive once a transaction has locked them out. So it locks what it can foresee before a statement, and
-- afterwards whatever else PostgreSQL has locked.

-- Whether this transaction has made a table. Its age shows in the dependency of its row type, which no command
-- rewrites.
CREATE OR REPLACE FUNCTION healer_ddl.is_new(rel oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RETURN (SELECT CASE WHEN age(d.xmin) BETWEEN -100000 AND 0 THEN healer_ddl.is_own(d.xmin) ELSE false END
		FROM pg_class c JOIN pg_depend d ON (classid, objid, deptype) = ('pg_type'::regclass, reltype, 'i')
		WHERE c.oid = rel AND relkind IN ('r', 'p'));
END $$;

-- Whether other nodes may be writing a table.
CREATE OR REPLACE FUNCTION healer_ddl.has_other_writers(rel oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RETURN healer_ddl.is_new(rel) IS FALSE AND healer_ddl.is_replicated(rel)
		AND NOT healer_ddl.stays('pg_class'::regclass, rel, 0);
END $$;

-- A statement of the client's query string, and those that follow it there in its transaction.
CREATE OR REPLACE FUNCTION healer_ddl.rest_of_query(s healer_ddl.statement) RETURNS SETOF healer_ddl.statement
LANGUAGE plpgsql AS $$
DECLARE
	source bytea := convert_to(current_query(), getdatabaseencoding());
BEGIN
	WHILE s.code !~* '^(commit|end|rollback|abort)\M' LOOP
		RETURN NEXT s;
		s := healer_ddl.next_statement(source, s.stop, NULL);
	END LOOP;
END $$;

-- The tables whose writers this transaction blocks, with the modes of effect_of(). Parts go with their whole.
CREATE OR REPLACE FUNCTION healer_ddl.blocked() RETURNS TABLE (rel oid, mode text) LANGUAGE plpgsql AS $$
DECLARE
	had oid[] := healer_ddl.noted('tables');
BEGIN
	RETURN QUERY WITH held AS MATERIALIZED (
		SELECT relation, min(CASE l.mode WHEN 'AccessExclusiveLock' THEN 'exclusive' ELSE 'share' END)
		FROM pg_locks l JOIN pg_class c ON c.oid = relation AND relkind IN ('r', 'p') AND relpersistence = 'p'
		WHERE pid = pg_backend_pid() AND relation = ANY (had) IS NOT TRUE
			AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
		GROUP BY relation)
	SELECT * FROM held WHERE NOT EXISTS (SELECT FROM pg_inherits
		WHERE inhrelid = relation AND (inhparent = ANY (had) OR inhparent IN (SELECT relation FROM held)));
END $$;

-- The tables that an earlier attempt has failed to lock. Another role's attempt may have the same number.
CREATE OR REPLACE FUNCTION healer_ddl.contended(attempt text, role text) RETURNS SETOF oid LANGUAGE sql AS $$
	SELECT relid FROM healer_ddl.recent WHERE deed = 'contended' AND content::text = attempt
		AND has_table_privilege(role, relid, 'UPDATE, DELETE, TRUNCATE, REFERENCES')
$$;

-- Whether the running statement gets a record, and so can be locked on the other nodes.
CREATE OR REPLACE FUNCTION healer_ddl.can_protect(role text) RETURNS boolean LANGUAGE sql AS $$
	SELECT NOT healer_ddl.withheld() AND healer_ddl.may_become(role)
$$;

-- Locks tables for the running statement, or refuses it. needs has the mode for each OID.
CREATE OR REPLACE FUNCTION healer_ddl.protect(needs jsonb, role text) RETURNS void LANGUAGE plpgsql STRICT AS $$
BEGIN
	IF healer_ddl.can_protect(role) THEN
		PERFORM healer_ddl.lock_tables(needs, false);
		PERFORM healer_ddl.refuse_repetition();
	ELSIF healer_ddl.wake_agents() THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('healer: %s cannot be changed like this while other nodes take writes',
				healer_ddl.names_of(needs)),
			DETAIL = CASE WHEN healer_ddl.withheld()
				THEN format('A record could stop the readers of the slots %s.', healer_ddl.settings() -> 'withheld')
				ELSE format('The owner of the subscriptions cannot SET ROLE to %I.', role) END,
			HINT = CASE WHEN healer_ddl.withheld()
				THEN 'Prepare these readers, as healer doctor says. '
				ELSE 'Run the migration as the owner of the tables, or after SET ROLE to it. ' END
				|| 'If no client writes to them meanwhile, SET healer.record_ddl = off will do too.';
	END IF;
END $$;

-- Cancels the clients that wait for this transaction, and have a table that it is about to take. On one server they
-- would find that deadlock. But they look only once, and may have done so while it waited for the other nodes.
CREATE OR REPLACE FUNCTION healer_ddl.end_deadlocks(needs jsonb) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	waiting integer[] := ARRAY(SELECT pid FROM pg_locks
		WHERE CASE WHEN waitstart < clock_timestamp() - current_setting('deadlock_timeout')::interval / 2
			THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END);
BEGIN
	IF waiting <> '{}' THEN
		PERFORM healer_ddl.turn_away(id, healer_ddl.migration_name(pg_current_xact_id()::xid)) FROM unnest(waiting) id
		WHERE id NOT IN (SELECT pid FROM healer_ddl.appliers())
			AND id IN (SELECT pid FROM pg_locks WHERE granted
				AND CASE needs ->> relation::text WHEN 'exclusive' THEN true WHEN 'share' THEN mode ~ 'Exclusive' END);
	END IF;
END $$;

-- Takes the locks for the running statement, which a function runs if nested is set. It also does for the rest of the
-- query string, and for what an earlier attempt with the same first statement has failed to lock. If the transaction
-- goes on, even a harmless statement asks for its tables, because a later one could not.
CREATE OR REPLACE FUNCTION healer_ddl.lock_before(s healer_ddl.statement, nested boolean) RETURNS void
LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	author jsonb := healer_ddl.author();
	able boolean := healer_ddl.can_protect(author ->> 'role');
	first boolean := healer_ddl.noted('attempt') IS NULL;
	goes_on boolean := nested OR statement_timestamp() <> transaction_timestamp();
	statements healer_ddl.statement[] := ARRAY[s];
	-- whether the statement is about tables that no other node writes
	private boolean;
	foreseen jsonb;
	needed boolean;
	again jsonb;
BEGIN
	SELECT NOT bool_or(healer_ddl.has_other_writers(rel)) INTO private
	FROM healer_ddl.named_tables(s, author) WHERE NOT parent;
	private := private OR healer_ddl.says(s.code, 'temp', '^create (or replace |global |local )*temp');
	PERFORM healer_ddl.note('private', CASE WHEN private THEN 'on' END);
	IF able AND first AND s.sql IS NOT NULL AND private IS NOT TRUE THEN
		PERFORM healer_ddl.note('attempt',
			(hashtext(concat(author -> 'role', author #> '{settings,search_path}', s.sql)) & 2147483647)::text);
		PERFORM healer_ddl.take_turn(s);
		SELECT jsonb_object_agg(rel, 'exclusive') INTO again
		FROM healer_ddl.contended(healer_ddl.noted('attempt'), author ->> 'role') rel
		WHERE healer_ddl.has_other_writers(rel);
	END IF;
	IF able AND NOT nested AND healer_ddl.noted('query') IS DISTINCT FROM statement_timestamp()::text THEN
		statements := ARRAY(SELECT healer_ddl.rest_of_query(s));
		PERFORM healer_ddl.note('query', statement_timestamp()::text);
	END IF;
	-- the stronger mode comes last
	SELECT jsonb_object_agg(rel, mode ORDER BY mode DESC), bool_or(n.needed) INTO foreseen, needed
	FROM unnest(statements) one, healer_ddl.needs_of(one, author) n WHERE healer_ddl.has_other_writers(rel);
	-- an UPDATE that follows would need its lock when this statement keeps the rows out
	IF needed OR again IS NOT NULL OR foreseen IS NOT NULL AND healer_ddl.locks_writes(author ->> 'role') THEN
		PERFORM healer_ddl.raise_flag('builds', 0)
		WHERE healer_ddl.says(s.code, 'concurrently', '^create unique index concurrently\M');
		PERFORM healer_ddl.protect(
			coalesce(jsonb_object_agg(rel, mode), '{}') || coalesce(again, '{}') || coalesce(foreseen, '{}'),
			author ->> 'role')
		FROM healer_ddl.blocked() WHERE healer_ddl.has_other_writers(rel);
	ELSIF able AND (goes_on OR cardinality(statements) > 1) THEN
		PERFORM healer_ddl.lock_tables(foreseen, true);
	END IF;
	PERFORM healer_ddl.end_deadlocks(foreseen) WHERE healer_ddl.noted('agent') IS NOT NULL;
END $$;

-- Locks what lock_before() has not foreseen, for a statement that has changed something which all nodes have. After
-- one that is harmless, or about new tables, the rows in flight can wait for the commit as clients would.
CREATE OR REPLACE FUNCTION healer_ddl.lock_after(s healer_ddl.statement) RETURNS void
LANGUAGE plpgsql SET jit = off AS $$
BEGIN
	IF NOT healer_ddl.all_write() OR healer_ddl.opts_out(healer_ddl.client_role()) THEN
		RETURN;
	ELSIF healer_ddl.noted('private') IS NULL AND (healer_ddl.effect_of(s)).harmless IS NOT TRUE THEN
		PERFORM healer_ddl.protect(jsonb_object_agg(rel, mode), healer_ddl.client_role())
		FROM healer_ddl.blocked() WHERE healer_ddl.has_other_writers(rel);
	END IF;
	PERFORM healer_ddl.note('private', NULL), healer_ddl.announce_at_commit();
END $$;

-- Whether the session has asked to lock each table before a role updates or deletes there.
CREATE OR REPLACE FUNCTION healer_ddl.locks_writes(role text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.choice('healer.lock_writes', role) IS TRUE
$$;

-- Locks a table before its owner's UPDATE or DELETE, if the session has asked for that. So it does for a transaction
-- that has failed because rows in flight waited for its own: the next attempt is known by its first such statement
-- and its table, because tenants run the same text in different schemas.
CREATE OR REPLACE FUNCTION healer_ddl.lock_before_write(rel oid) RETURNS void LANGUAGE plpgsql SET jit = off AS $$
DECLARE
	role text := healer_ddl.outer_role();
	failed bigint := pg_sequence_last_value('healer_ddl.failed_write');
	again boolean := healer_ddl.noted('first write') IS NOT NULL;
	attempt text;
BEGIN
	IF NOT healer_ddl.takes_locks(role) OR healer_ddl.depth() > 0 THEN
		RETURN;
	ELSIF NOT EXISTS (SELECT FROM pg_class WHERE oid = rel AND pg_has_role(role, relowner, 'USAGE')) THEN
		IF healer_ddl.locks_writes(role) AND healer_ddl.has_other_writers(rel) THEN
			RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %s', rel::regclass),
				HINT = 'Only its owner can lock it on all nodes. Use that role, or SET healer.lock_writes = off.';
		END IF;
		RETURN;
	ELSIF NOT again AND failed >> 32 = hashtext(rel::regclass || current_query()) AND healer_ddl.can_protect(role) THEN
		-- should that text be an application's too, it costs only one lock
		PERFORM setval('healer_ddl.failed_write', 0);
		PERFORM healer_ddl.note('first write', (failed >> 32)::text), set_config('healer_ddl.write', 'again', true);
		attempt := failed & 2147483647;
	ELSIF NOT again AND NOT healer_ddl.locks_writes(role) THEN
		RETURN;
	END IF;
	PERFORM healer_ddl.protect(jsonb_object_agg(id, 'exclusive'), role)
	FROM (SELECT rel UNION SELECT healer_ddl.contended(attempt, role)) t(id) WHERE healer_ddl.has_other_writers(id);
END $$;

-- Locks a table that the transaction has read and now truncates, as when it moves the rows. Any that were in flight
-- would be missing from its copy, and yet be removed. PostgreSQL has already let the client lock the table here.
CREATE OR REPLACE FUNCTION healer_ddl.lock_before_truncate(rel oid) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.protect(jsonb_build_object(rel, 'exclusive'), pg_get_userbyid(relowner)) FROM pg_class
	WHERE oid = rel AND CASE WHEN healer_ddl.takes_locks(healer_ddl.outer_role()) AND healer_ddl.depth() = 0
		THEN healer_ddl.has_other_writers(rel) AND EXISTS (SELECT FROM pg_locks
			WHERE pid = pg_backend_pid() AND relation = rel AND mode IN ('AccessShareLock', 'RowShareLock')) END
$$;

-- Leaves what lock_before_write() needs, in a sequence, which the rollback spares.
CREATE OR REPLACE FUNCTION healer_ddl.note_failed_write() RETURNS void LANGUAGE sql AS $$
	SELECT setval('healer_ddl.failed_write', hash::bigint << 32 | coalesce(healer_ddl.noted('attempt')::bigint, 0))
	FROM coalesce(healer_ddl.noted('first write'), current_setting('healer_ddl.write', true)) hash
	WHERE pg_input_is_valid(hash, 'integer')
$$;

-- Locks a table on the other nodes, if PostgreSQL has let the caller lock it here.
CREATE OR REPLACE FUNCTION healer_ddl.lock_elsewhere(rel regclass) RETURNS void
LANGUAGE plpgsql STRICT SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off
SET jit = off AS $$
BEGIN
	PERFORM FROM pg_locks WHERE pid = pg_backend_pid() AND relation = rel AND mode = 'ShareUpdateExclusiveLock';
	IF NOT FOUND THEN
		RAISE insufficient_privilege USING MESSAGE = format('this transaction has not locked %s', rel);
	ELSIF healer_ddl.keeps_snapshot() THEN
		RAISE invalid_transaction_state USING
			MESSAGE = 'healer_ddl.lock_table needs the isolation level READ COMMITTED',
			DETAIL = 'The snapshot of this transaction lacks the rows that are written until it has the lock.';
	END IF;
	PERFORM healer_ddl.lock_tables(jsonb_build_object(rel::oid, 'exclusive'), false) FROM pg_class
	WHERE oid = rel AND healer_ddl.takes_locks(pg_get_userbyid(relowner)) AND healer_ddl.has_other_writers(rel)
		AND NOT healer_ddl.withheld();
END $$;

-- LOCK TABLE on all nodes, for a migration that uses a table before its first DDL. It has the caller's rights.
CREATE OR REPLACE FUNCTION healer_ddl.lock_table(rel regclass) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text := rel;
	class record;
BEGIN
	SELECT relowner, relkind INTO class FROM pg_class WHERE oid = rel;
	IF NOT FOUND THEN
		-- to_regclass() makes NULL of a misspelt name
		RAISE undefined_table USING MESSAGE = format('cannot lock %L: there is no such table', name),
			HINT = 'Give healer_ddl.lock_table the name of a table.';
	ELSIF NOT pg_has_role(class.relowner, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %s', name);
	ELSIF class.relkind NOT IN ('r', 'p') THEN
		-- LOCK would take a view's tables, but only on this node
		RAISE wrong_object_type USING MESSAGE = format('%s is not a table', name),
			HINT = 'Call healer_ddl.lock_table for each table that it reads or belongs to.';
	END IF;
	-- this mode lets the rows in flight arrive
	EXECUTE format('LOCK ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', name);
	PERFORM healer_ddl.lock_elsewhere(name::regclass);
	EXECUTE format('LOCK %s', name);
END $$;
