-- The permit is valid while it has the time at which the postmaster started. Crash recovery resets an unlogged
-- sequence, also when the postmaster survives.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.permit MINVALUE 0;
