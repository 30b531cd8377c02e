-- Each record is deleted by the transaction that inserts it, so only the WAL has any. The table is unlogged until every node
-- has it, because a refresh of a subscription fails if its provider publishes a table that the subscriber lacks.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.journal (id uuid PRIMARY KEY, record jsonb NOT NULL);
-- Clients write to it all the time, and would wait while autovacuum shortens it.
ALTER TABLE healer_ddl.journal SET (vacuum_truncate = false);

-- What follows belongs to one node, so it is unlogged: FOR ALL TABLES would publish it otherwise.

-- Rows of another node, until the record comes that says what to do with them.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.staged (rows jsonb NOT NULL);
-- Work for the end of a transaction.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.pending (work text NOT NULL, object oid NOT NULL);
-- Tables that have REPLICA IDENTITY FULL only because they have no key yet.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.keyless (relid oid NOT NULL);
CREATE UNIQUE INDEX IF NOT EXISTS keyless_relid ON healer_ddl.keyless (relid);
-- Records that an operator has told this node to pass over.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.skipped (id uuid PRIMARY KEY);

-- currval is the only memory of a session that a ROLLBACK leaves alone and that its client cannot write. These two say which
-- query string was last seen, and how many of its bytes have run.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.query_began MINVALUE 0;
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.query_done MINVALUE 0;
-- At which record this node has last failed, and why. See note_failure().
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.failure MINVALUE 0;
-- When the last transaction began that took too long. See note_if_overdue().
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.overdue MINVALUE 0;
-- The node's place among the nodes. As a sequence's value it makes no difference between their schemas.
CREATE SEQUENCE IF NOT EXISTS healer_ddl.place MINVALUE 0;

-- configure() replaces this function.
IF to_regprocedure('healer_ddl.settings()') IS NULL THEN
	CREATE FUNCTION healer_ddl.settings() RETURNS jsonb LANGUAGE sql STABLE AS $$SELECT '{}'::pg_catalog.jsonb$$;
END IF;

-- Whether nothing may be recorded, because a record could stop a reader outside the mesh.
CREATE OR REPLACE FUNCTION healer_ddl.withheld() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.settings() ? 'withheld'
$$;

-- The subscriptions that receive the journal.
CREATE OR REPLACE FUNCTION healer_ddl.subscriptions() RETURNS TABLE (id oid, owner oid) LANGUAGE sql STABLE AS $$
	SELECT s.oid, s.subowner FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
	WHERE r.srrelid = 'healer_ddl.journal'::regclass
$$;

-- Whether this session applies the transactions of another node: it is an apply worker, or Healer in its place.
CREATE OR REPLACE FUNCTION healer_ddl.receiving() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN pg_replication_origin_session_is_setup();
END $$;

-- The triggers never scan these tables, and find their own rows by ctid. A scan would make serializable transactions conflict.
CREATE OR REPLACE FUNCTION healer_ddl.emit(record jsonb) RETURNS uuid LANGUAGE plpgsql SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
	made uuid := gen_random_uuid();
	place tid;
BEGIN
	INSERT INTO healer_ddl.journal VALUES (made, record || '{"version": 1}') RETURNING ctid INTO place;
	DELETE FROM ONLY healer_ddl.journal WHERE ctid = place;
	IF record ->> 'kind' <> 'columns' THEN
		PERFORM healer_ddl.end_filling();
	END IF;
	RETURN made;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.refuse_forgery() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF healer_ddl.receiving() THEN
		RETURN NEW;
	ELSIF (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
		RETURN NEW;
	END IF;
	RAISE insufficient_privilege USING MESSAGE = 'only Healer''s event triggers write to healer_ddl.journal';
END $$;

-- An apply worker writes as a table's owner, so the journal may belong to a role that is no superuser. emit() writes to it as a
-- superuser, so that role must not add code to it.
CREATE OR REPLACE FUNCTION healer_ddl.protect_journal() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	journal oid := to_regclass('healer_ddl.journal');
BEGIN
	IF NOT EXISTS (SELECT FROM pg_class WHERE oid = journal AND relkind = 'r' AND relchecks = 0 AND NOT (relhasrules OR relrowsecurity OR relispartition))
		OR ARRAY(SELECT concat(attname, atttypid, atthasdef) FROM pg_attribute WHERE attrelid = journal AND attnum > 0 ORDER BY attnum) <> '{id2950f,record3802f}'
		OR ARRAY(SELECT concat(tgname, tgenabled, tgqual, p.pronamespace::regnamespace = 'healer_ddl'::regnamespace, tgtype) FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
			WHERE tgrelid = journal ORDER BY tgname) <> '{applyAt5,refuse_forgeryAt7}'
		OR ARRAY(SELECT indisprimary FROM pg_index WHERE indrelid = journal) <> '{t}'
		OR EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = journal)
	THEN
		RAISE insufficient_privilege USING MESSAGE = 'healer_ddl.journal must stay as Healer has made it';
	END IF;
END $$;

-- Whether a superuser has used the emergency switch of docs/privileges.md.
CREATE OR REPLACE FUNCTION healer_ddl.switched_off() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT obj_description('healer_ddl'::regnamespace, 'pg_namespace') IS NOT DISTINCT FROM 'switched off'
$$;

-- An installation ends that state, in which nothing has protected the journal.
PERFORM healer_ddl.protect_journal() WHERE healer_ddl.switched_off();
COMMENT ON SCHEMA healer_ddl IS 'Replicates schema changes in order with the rows. healer uninstall removes it.';
