-- Its currval numbers a session's requests.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.requests INCREMENT 4 MINVALUE 2000000000 MAXVALUE 2100000000 CYCLE;

-- When agents were last woken, in seconds.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS healer_ddl.woken MINVALUE 0;
