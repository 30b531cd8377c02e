-- Its currval numbers a session's requests.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.requests INCREMENT 4 MINVALUE 2000000000 MAXVALUE 2100000000 CYCLE;

-- When agents were last woken, in seconds.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.woken MINVALUE 0;

-- Which transaction has last failed after it had written rows: see note_failed_write().
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.failed_write MINVALUE -9223372036854775808;

-- It has no rows. Its lock backs a request for the turn, in a mode that takes privileges whatever the statement.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.turn ();
