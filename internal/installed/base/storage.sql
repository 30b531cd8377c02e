-- Each record is deleted by the transaction that inserts it, so only the WAL has any. The table is unlogged until every
-- node has it, because a refresh of a subscription fails if its provider publishes a table that the subscriber lacks.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.journal (id uuid PRIMARY KEY, record jsonb NOT NULL);

-- All other tables belong to one node, so they are unlogged: FOR ALL TABLES would publish them otherwise.

-- Rows of another node, until the record comes that says what to do with them.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.staged (rows jsonb NOT NULL);

-- Work for the end of a transaction.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.pending (work text NOT NULL, object oid NOT NULL);

-- Tables that have REPLICA IDENTITY FULL only because they have no key yet.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.keyless (relid oid NOT NULL);

IF to_regclass('healer_ddl.keyless_relid') IS NULL THEN
	CREATE UNIQUE INDEX keyless_relid ON healer_ddl.keyless (relid);
END IF;

-- Records that an operator has told this node to pass over.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.skipped (id uuid PRIMARY KEY);

-- At which record this node has last failed, and why. See note_failure().
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.failure MINVALUE 0;

-- When the last transaction began that took too long. See note_if_overdue().
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.overdue MINVALUE 0;

-- See notes.sql. began tells a transaction from one of another server, whose row a dump has brought.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.notes (began timestamptz NOT NULL, xact xid8 NOT NULL, content jsonb);

IF to_regclass('healer_ddl.notes_by_time') IS NULL THEN
	-- It is not unique, because that check would visit all earlier versions of the row.
	CREATE INDEX notes_by_time ON healer_ddl.notes (began, xact);
	CREATE UNIQUE INDEX notes_claimed ON healer_ddl.notes (began, xact) WHERE content IS NULL;
END IF;

-- The node's place among the nodes. As a sequence's value it makes no difference between their schemas.
CREATE SEQUENCE IF NOT EXISTS healer_ddl.place MINVALUE 0;

-- configure() replaces this function.
IF to_regprocedure('healer_ddl.settings()') IS NULL THEN
	CREATE FUNCTION healer_ddl.settings() RETURNS jsonb LANGUAGE sql STABLE AS $$SELECT '{}'::pg_catalog.jsonb$$;
END IF;
