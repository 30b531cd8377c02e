-- What clients and the recorder tell each other; see records.sql. Only sequences show a value before a commit, and in
-- every snapshot. Times are milliseconds.

-- The records cover every version that an applier has written in a transaction with a lower id.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.covered MINVALUE 0;

-- Where the WAL ended when the last record was begun.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.answered MINVALUE 0;

-- Since when a record is wanted; 0 if none is, and 1 if clients have given up waiting for it.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.asked MINVALUE 0;

-- The agents of release 0.7 run no recorder.
PERFORM setval('healer_ddl.asked', 1) WHERE installed = 3;

-- Until when a recorder counts as running, and its process id while it sleeps.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.recorder_due MINVALUE 0;

CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.recorder_asleep MINVALUE 0;

-- A hash of the last statement that has got a record of its own.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.last_served MINVALUE -9223372036854775808;

-- The last transaction that has applied another node's DELETE.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.removed MINVALUE 0;
