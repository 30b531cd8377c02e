== a table with its first rows
CREATE TABLE t (id serial PRIMARY KEY, v text); INSERT INTO t (v) VALUES ('a'), ('b'); UPDATE t SET v = 'c' WHERE id = 2
--
INSERT INTO t (v) VALUES ('later')

== semicolons that end nothing
/* one; /* two; */ three; */ CREATE TABLE "a;'b" (id int PRIMARY KEY, v text DEFAULT 'x;''y', w text DEFAULT E'\';', a$b$ int); -- it's; a comment
CREATE FUNCTION f() RETURNS text LANGUAGE sql AS $f$ SELECT $x$f;$x$ || '$' $f$;;
CREATE FUNCTION g(n int) RETURNS int LANGUAGE sql BEGIN ATOMIC SELECT 1; SELECT CASE WHEN $1 > 0 THEN 1 END; END;
CREATE TABLE log (n int); CREATE RULE twice AS ON INSERT TO "a;'b" DO ALSO (INSERT INTO log VALUES (1); INSERT INTO log VALUES (2));
COMMENT ON TABLE log IS 'größer; als'
  ' zwei'; INSERT INTO "a;'b" (id) VALUES (1); CREATE INDEX ON log (n) -- the end
--
SET standard_conforming_strings = off
--
CREATE TABLE old_style (v text DEFAULT 'a\';b'); CREATE TABLE next (v text DEFAULT '\\')

== rollbacks within one string
BEGIN; CREATE TABLE gone (id int); ROLLBACK; CREATE TABLE kept (id int PRIMARY KEY); COMMIT;
BEGIN; ALTER TABLE kept ADD a int; SAVEPOINT s; ALTER TABLE kept ADD b int; ROLLBACK TO s; ALTER TABLE kept ADD c int; INSERT INTO kept VALUES (1, 2, 3); COMMIT

== statements that fire no trigger among those that do
ALTER ROLE CURRENT_USER SET work_mem = '5MB'; COMMENT ON DATABASE app IS 'x'; CREATE TABLE parameter (id int); GRANT CONNECT ON DATABASE app TO reader;
GRANT SELECT ON parameter TO reader; COMMENT ON TABLE parameter IS 'y'; ALTER TABLE parameter ADD v text;
DROP TABLE IF EXISTS nothing; CREATE TABLE IF NOT EXISTS parameter (other int); CREATE TABLE after (id int); DROP TABLE after

== blocks and functions
DO $$ BEGIN
	CREATE TABLE t (id int PRIMARY KEY);
	FOR i IN 1..3 LOOP EXECUTE format('ALTER TABLE t ADD c%s int; ALTER TABLE t ALTER c%1$s SET DEFAULT %1$s; INSERT INTO t VALUES (%1$s)', i); END LOOP;
	FOR i IN 1..2 LOOP EXECUTE 'ALTER TABLE t ADD x int; ALTER TABLE t DROP x -- again'; END LOOP;
	BEGIN EXECUTE 'CREATE TABLE u (id int); CREATE TABLE t (id int)'; EXCEPTION WHEN duplicate_table THEN CREATE TABLE "v" ("id" int); END;
	ALTER TABLE t RENAME c1 TO "first";
END $$; CREATE TABLE outside (id int)
--
SET check_function_bodies = off; CREATE FUNCTION make() RETURNS void LANGUAGE sql AS 'SELECT 1; CREATE TABLE made (id int); CREATE TABLE made2 (id int)'; SELECT make()
--
CREATE PROCEDURE steps() LANGUAGE plpgsql AS $$ BEGIN CREATE TABLE one (id int); COMMIT; CREATE TABLE two (id int); ROLLBACK; CREATE TABLE three (id int); END $$
--
CALL steps()

== temporary tables
CREATE TEMP TABLE tmp (id int PRIMARY KEY, v text DEFAULT 'x'); CREATE TABLE t (id int); CREATE INDEX ON tmp (v); CREATE INDEX ON t (id); ALTER TABLE tmp ADD w int;
INSERT INTO tmp VALUES (1); CREATE TABLE copy (LIKE tmp INCLUDING CONSTRAINTS INCLUDING DEFAULTS); INSERT INTO copy TABLE tmp; CREATE VIEW of_tmp AS TABLE tmp;
CREATE TEMP TABLE tmp2 AS TABLE tmp; CREATE TABLE filled AS TABLE tmp2; SELECT * INTO TEMP tmp3 FROM tmp; GRANT SELECT ON tmp TO reader; DROP TABLE tmp, t CASCADE
--
CREATE TABLE pg_temp.a (id int); CREATE TEMP TABLE b (id int); CREATE TABLE c (id int); CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1'

== temporary tables before tables that last
CREATE TEMP TABLE tmp (id int); CREATE TEMP TABLE IF NOT EXISTS tmp (id int); CREATE TABLE a (id int); CREATE TABLE b (v text)
--
CREATE TEMP TABLE tmp2 AS SELECT 1 AS n; CREATE TABLE c AS TABLE tmp2; CREATE TEMP TABLE IF NOT EXISTS tmp2 AS SELECT 2; CREATE INDEX ON c (n); DROP TABLE tmp2; DROP TABLE b
--
DO $$ BEGIN
	CREATE TEMP TABLE IF NOT EXISTS tmp (id int);
	FOR i IN 1..2 LOOP EXECUTE 'CREATE TEMP TABLE IF NOT EXISTS tmp3 (id int); CREATE INDEX ON a (id); CREATE TABLE IF NOT EXISTS d (id int)'; END LOOP;
	DROP TABLE tmp3;
END $$; CREATE TABLE e (id int)

== tables made by a query
CREATE TABLE t AS SELECT i, random() AS r, now() AS at, '{"a":  1}'::json AS j, '[2:3]={1,NULL}'::int[] AS a, repeat('x', 3000) AS long, NULL::text AS n FROM generate_series(1, 1000) i
--
SELECT i, r INTO u FROM t WHERE i < 5; CREATE TABLE IF NOT EXISTS u AS SELECT 1; CREATE TABLE empty WITH (fillfactor = 50) AS TABLE u WITH NO DATA; DELETE FROM u WHERE i = 1
--
CREATE UNLOGGED TABLE loose AS TABLE u; ALTER TABLE loose SET LOGGED; INSERT INTO loose VALUES (9, 9)
--
CREATE TABLE bare AS SELECT FROM generate_series(1, 3)

== conversions
CREATE TABLE t (id int PRIMARY KEY, hidden bool, currency text, amount int, at timestamp); CREATE TABLE keyless (at timestamp, n int);
INSERT INTO t SELECT i, i > 5, CASE WHEN i = 1 THEN 'JPY' END, i, '2020-01-01 12:00' FROM generate_series(1, 20) i; INSERT INTO keyless SELECT at, 1 FROM t
--
SET TimeZone = 'Asia/Tokyo'; ALTER TABLE t RENAME hidden TO visible;
ALTER TABLE t ALTER visible TYPE bool USING NOT visible, ALTER amount TYPE bigint USING CASE currency WHEN 'JPY' THEN amount ELSE amount * 100 END, ALTER at TYPE timestamptz;
ALTER TABLE keyless ALTER at TYPE timestamptz USING clock_timestamp(); ALTER TABLE t ALTER id TYPE uuid USING gen_random_uuid(); UPDATE t SET amount = 0 WHERE amount = 200

== values that only the author can compute
CREATE TABLE t (site text, name text, PRIMARY KEY (site, name)); INSERT INTO t SELECT 's', i FROM generate_series(1, 500) i; CREATE TYPE pair AS (a int, at timestamptz)
--
UPDATE t SET site = 'moved' WHERE name < '3'; ALTER TABLE t ADD created timestamptz NOT NULL DEFAULT now(), ADD p pair DEFAULT (1, now());
ALTER TABLE t ADD n int GENERATED ALWAYS AS IDENTITY UNIQUE, ADD r float DEFAULT random(), ADD twice int GENERATED ALWAYS AS (length(name) * 2) STORED;
ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE t DROP CONSTRAINT t_pkey, ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid(); ALTER TABLE t DISABLE ROW LEVEL SECURITY; DELETE FROM t WHERE n = 7

== keys that come and go
CREATE TABLE t (id int, topic int); INSERT INTO t SELECT i, 100 + i FROM generate_series(1, 20) i; UPDATE t SET topic = 0 WHERE id = 1; ALTER TABLE t ADD PRIMARY KEY (id)
--
ALTER TABLE t ADD score int; UPDATE t SET score = topic * 2; ALTER TABLE t ALTER score SET NOT NULL; ALTER TABLE t DROP id; DELETE FROM t WHERE topic = 0; ALTER TABLE t ADD PRIMARY KEY (topic);
DO $$ BEGIN ASSERT (SELECT relreplident FROM pg_class WHERE oid = 't'::regclass) = 'd'; END $$

== keys that go with something else
CREATE DOMAIN code AS int; CREATE TABLE t (id code PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1);
CREATE TABLE u (id int NOT NULL, v int); CREATE UNIQUE INDEX key ON u (id); ALTER TABLE u REPLICA IDENTITY USING INDEX key; INSERT INTO u VALUES (1, 1)
--
DROP DOMAIN code CASCADE; UPDATE t SET v = 2; DROP INDEX key; UPDATE u SET v = 2

== a table that is unlogged for a while
CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)
--
ALTER TABLE t SET UNLOGGED; INSERT INTO t VALUES (3); DELETE FROM t WHERE id = 1
--
ALTER TABLE t SET LOGGED; INSERT INTO t VALUES (4)
--
ALTER TABLE t SET UNLOGGED; UPDATE t SET id = id + 10; ALTER TABLE t SET LOGGED

== a table that is rebuilt
CREATE TABLE tasks (id int PRIMARY KEY, what text); INSERT INTO tasks VALUES (1, 'a')
--
ALTER TABLE tasks RENAME TO old; CREATE TABLE tasks (lane int, id int, what text, PRIMARY KEY (lane, id)); INSERT INTO tasks SELECT 7, * FROM old; DROP TABLE old
--
CREATE SCHEMA other CREATE TABLE inner_table (id serial PRIMARY KEY) CREATE VIEW v AS TABLE inner_table; ALTER TABLE tasks SET SCHEMA other;
SET search_path = other; ALTER TABLE tasks ADD at timestamptz DEFAULT clock_timestamp(); INSERT INTO inner_table DEFAULT VALUES

== partitions
CREATE TABLE p (k int, v text) PARTITION BY LIST (k); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 (LIKE p); INSERT INTO p2 VALUES (2, 'b');
ALTER TABLE p ATTACH PARTITION p2 FOR VALUES IN (2); INSERT INTO p VALUES (1, 'a'), (2, 'c'); ALTER TABLE p ADD r float DEFAULT random(), ADD at timestamptz DEFAULT now(); UPDATE p SET v = 'd' WHERE v = 'c'
--
ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY
--
INSERT INTO p1 VALUES (1, 'detached')

== concurrent indexes
CREATE TABLE t (id int NOT NULL, v text); INSERT INTO t VALUES (1, 'a')
--
CREATE UNIQUE INDEX CONCURRENTLY key ON t (id)
--
ALTER TABLE t ADD PRIMARY KEY USING INDEX key
--
CREATE INDEX CONCURRENTLY ON t (v)
--
CREATE INDEX CONCURRENTLY again ON t (v)
--
REINDEX TABLE CONCURRENTLY t
--
DROP INDEX CONCURRENTLY again

== views, types and privileges
CREATE TYPE state AS ENUM ('new'); CREATE TABLE t (id int PRIMARY KEY, s state); CREATE MATERIALIZED VIEW m AS SELECT count(*) AS n FROM t; CREATE UNIQUE INDEX ON m (n);
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO reader; ALTER TYPE state ADD VALUE 'paid'; CREATE DOMAIN positive AS int CHECK (VALUE > 0)
--
INSERT INTO t VALUES (1, 'paid'); REFRESH MATERIALIZED VIEW m; INSERT INTO t VALUES (2, 'new'); REFRESH MATERIALIZED VIEW CONCURRENTLY m; CREATE TABLE u (n positive);
ALTER TYPE state RENAME VALUE 'paid' TO 'done'; INSERT INTO t VALUES (3, 'done'); CREATE POLICY own ON t USING (id > 0); CREATE STATISTICS both_columns ON id, s FROM t

== a value that is added to a new enum, and used at once
CREATE TYPE mood AS ENUM ('low'); CREATE TABLE t (id int PRIMARY KEY, m mood); ALTER TYPE mood ADD VALUE 'high';
DO $$ BEGIN
	IF current_setting('server_version_num')::int >= 170000 THEN INSERT INTO t VALUES (1, 'high'); ALTER TABLE t ALTER m SET DEFAULT 'high'; END IF;
END $$

== extensions
CREATE EXTENSION pgcrypto; CREATE EXTENSION IF NOT EXISTS pgcrypto; CREATE EXTENSION citext VERSION '1.4'; ALTER EXTENSION citext UPDATE;
CREATE TABLE t (id int PRIMARY KEY, name citext); INSERT INTO t VALUES (1, 'A');
CREATE FUNCTION short_id() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN encode(gen_random_bytes(6), ''hex''); END'; ALTER TABLE t ADD public_id text NOT NULL DEFAULT short_id()

== functions that need a search path when rows are stored
CREATE FUNCTION digits(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT translate($1, ''-'', '''')';
CREATE FUNCTION is_phone(text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN length(digits($1)) > 5; END';
CREATE FUNCTION is_short(text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT length($1) < 9';
CREATE DOMAIN code AS text CHECK (is_short(VALUE)); CREATE TABLE t (id int PRIMARY KEY, phone text CHECK (is_phone(phone)), c code); INSERT INTO t VALUES (1, '555-0100', 'a');
DO $$ BEGIN ASSERT (SELECT proconfig IS NULL FROM pg_proc WHERE proname = 'is_short'); END $$
--
CREATE OR REPLACE FUNCTION is_short(text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT length(digits($1)) < 9'; INSERT INTO t VALUES (2, '555-0101', 'b')

== types without an equality, in a table without a key
CREATE DOMAIN spot AS point; CREATE TYPE area AS (b box); CREATE TABLE t (n int, j json, js json[], s spot, a area);
INSERT INTO t VALUES (1, '{}', '{1}', '(1,2)', ROW('(0,0),(1,4)')), (1, '{ }', '{1}', '(1,2)', ROW('(0,0),(1,4)')), (1, '{}', '{1}', '(1,2)', ROW('(0,0),(2,2)'));
DELETE FROM t WHERE j::text = '{ }'; UPDATE t SET n = 2 WHERE width((a).b) = 2

== computed values beside a check that old rows break
CREATE TABLE t (id int PRIMARY KEY, price int); INSERT INTO t VALUES (1, 0), (2, 5); ALTER TABLE t ADD CONSTRAINT paid CHECK (price > 0) NOT VALID;
COMMENT ON CONSTRAINT paid ON t IS 'from now on'; ALTER TABLE t ADD token uuid DEFAULT gen_random_uuid()

== a temporary function in USING
CREATE TABLE t (id int PRIMARY KEY, tags jsonb); INSERT INTO t VALUES (1, '["a", "b"]');
CREATE FUNCTION pg_temp.list(jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE AS 'SELECT ARRAY(SELECT jsonb_array_elements_text($1))'
--
ALTER TABLE t ALTER tags TYPE text[] USING pg_temp.list(tags)

== CREATE TABLE AS of a name that is taken
CREATE TABLE t AS SELECT 1 AS n; CREATE TABLE IF NOT EXISTS t AS SELECT 2 AS n; CREATE SCHEMA other; CREATE TABLE other.t AS SELECT * FROM t;
CREATE TEMP TABLE u AS SELECT 3 AS n; CREATE TABLE u AS SELECT * FROM u

== the check that a concurrent detach leaves
CREATE TABLE p (day date, n int CHECK (n > 0)) PARTITION BY RANGE (day); CREATE TABLE p1 PARTITION OF p FOR VALUES FROM ('2020-01-02') TO ('2020-02-03');
CREATE TABLE p2 PARTITION OF p (CHECK (day IS NOT NULL AND day = '2021-01-05')) FOR VALUES FROM ('2021-01-01') TO ('2021-02-01'); SET DateStyle = 'SQL, DMY'
--
ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY
--
ALTER TABLE p DETACH PARTITION p2 CONCURRENTLY
