-- record_event_triggers() replaces this function.
IF to_regprocedure('healer_ddl.recorded_event_triggers()') IS NULL THEN
	CREATE FUNCTION healer_ddl.recorded_event_triggers() RETURNS jsonb
	LANGUAGE sql STABLE AS $$SELECT '{}'::pg_catalog.jsonb$$;
END IF;

-- What migrations have lately done: added or updated a column, vacated its name, contended for a table, or run at all.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.recent (
	relid oid NOT NULL,
	attnum smallint,
	deed text NOT NULL,
	content jsonb,
	at timestamptz NOT NULL DEFAULT clock_timestamp());

-- When a restore was last ended, in seconds since 2020, and below that 32 bits with the role that had logged in.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.restore_ended MINVALUE 0;

-- Which query string was last seen, and how many of its bytes have run. A string can have several transactions, and
-- currval is the only memory of a session that a ROLLBACK leaves alone and that its client cannot write.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.query_began MINVALUE 0;

CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.query_done MINVALUE 0;
