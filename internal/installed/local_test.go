package installed_test

import (
	"strings"
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
)

// recordsNothing runs each of the strings on n1, and expects no record.
func (l lab) recordsNothing(queries ...string) {
	l.Helper()
	const none = `; DO $$ BEGIN ASSERT pg_stat_get_xact_tuples_inserted('healer_ddl.journal'::regclass) = 0; END $$`
	for i := range queries {
		queries[i] += none
	}
	l.migrate(queries...)
}

func TestWhatDependsOnALocalObjectStays(t *testing.T) {
	t.Parallel()
	l := plainRoles(t, "healer")
	l.recordsNothing(`CREATE SCHEMA mine; CREATE TABLE mine.log (id int); CREATE TYPE mine.mood AS ENUM ('ok');
		CREATE FUNCTION mine.logs() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		CREATE FUNCTION mine.half(int) RETURNS int IMMUTABLE RETURN $1 / 2`,
		`CREATE TRIGGER "Logs" AFTER INSERT ON first FOR EACH ROW EXECUTE FUNCTION mine.logs()`,
		`ALTER TABLE first ENABLE ALWAYS TRIGGER "Logs"`, `COMMENT ON TRIGGER "Logs" ON first IS 'mine'`,
		`DROP TRIGGER "Logs" ON first`,
		"CREATE VIEW logged AS TABLE mine.log; CREATE VIEW again AS TABLE logged; GRANT SELECT ON again TO reader",
		"ALTER VIEW again RENAME TO twice", "DO $$ BEGIN DROP VIEW twice, logged; END $$",
		"CREATE INDEX halves ON first (mine.half(id))", "DROP INDEX halves",
		"CREATE POLICY p ON first USING (id IN (TABLE mine.log))", "DROP POLICY p ON first",
		"CREATE TYPE pair AS (a mine.mood); CREATE TABLE pairs (id serial PRIMARY KEY, p pair[])",
		"CREATE TABLE child () INHERITS (mine.log)", "ALTER TABLE pairs ADD n int", "DROP TABLE pairs, child",
		"CREATE TEMP TABLE first (); CREATE FUNCTION of_temporary(first) RETURNS int RETURN 1",
		"GRANT ALL ON TABLE first TO reader")

	t.Log("a GRANT follows for the rest of its tables")
	l.migrate(`GRANT SELECT ON mine.log, "first" TO reader`)
	l.expect("n2", "has_table_privilege('reader', 'first', 'SELECT')", "true")

	t.Log("a table follows if only its default is each node's own")
	l.mend("SET ROLE app; CREATE SCHEMA mine; CREATE FUNCTION mine.half(int) RETURNS int RETURN 0")
	l.migrate("CREATE TABLE numbered (id int DEFAULT mine.half(4)); INSERT INTO numbered DEFAULT VALUES")
	l.expect("n2", "TABLE numbered", "2")
	l.migrate("DROP TABLE numbered")
	l.expect("n2", "to_regclass('numbered') IS NULL", "true")
}

const repackSQL = "BEGIN READ WRITE; SET LOCAL healer.record_ddl = off; " + pgtest.Repack + " COMMIT"

func TestRepackStaysOnItsNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := administered(t)
	l.Everywhere(repackSQL)
	l.recordsNothing("CREATE TYPE repack.pk_1 AS (id int)",
		"CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY, pk repack.pk_1, row first)",
		"CREATE TRIGGER repack_trigger AFTER INSERT ON first FOR EACH ROW EXECUTE FUNCTION repack.repack_trigger()",
		"ALTER TABLE public.first ENABLE ALWAYS TRIGGER repack_trigger",
		"CREATE TABLE repack.table_1 AS TABLE first WITH NO DATA", "CREATE UNIQUE INDEX index_2 ON first (id)",
		"DROP TRIGGER IF EXISTS repack_trigger ON first CASCADE",
		"DROP TABLE repack.log_1, repack.table_1; DROP TYPE repack.pk_1; DROP INDEX index_2")
	journaltest.Alike(l.Lab, "n1")

	l = superusers(t)
	l.Everywhere(repackSQL)
	l.refused("postgres", "CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY)", "would stop replication")
}

// That is how pg_partman retires a partition.
func TestDetachedPartitionStaysPublished(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := administered(t)
	l.migrate("CREATE TABLE log (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE old PARTITION OF log DEFAULT",
		"ALTER TABLE log DETACH PARTITION old; ALTER PUBLICATION "+l.state().Publications[0]+" DROP TABLE old",
		"INSERT INTO old VALUES (1)")
	journaltest.Alike(l.Lab, "n1")
}

func TestClientIsWarnedOfAPublishedTableThatCannotStay(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.refused("app", "CREATE TEMP TABLE pair (a int); ALTER TABLE first ADD p pair", "with the temporary type")
	l.Everywhere("CREATE SCHEMA mine; CREATE TYPE mine.mood AS ENUM ()")
	l.migrate("CREATE TABLE tmp_a ()", "CREATE TABLE moods (m mine.mood)")
	for _, warning := range []string{"a row of public.tmp_a will stop", "lacks the type mine.mood"} {
		if !strings.Contains(l.Mesh.Node("n1").LogTail(100), warning) {
			t.Errorf("no warning has %q", warning)
		}
	}
}
