package tablelock_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
)

func TestUnforeseenStatementLocksWhatPostgreSQLHasLocked(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must(`CREATE FUNCTION fair(int) RETURNS bool RETURN $1 > 0;
		ALTER TABLE item ADD CHECK (fair(price))`)
	for _, sql := range []string{"DROP FUNCTION fair CASCADE", "CREATE RULE r AS ON DELETE TO item DO INSTEAD NOTHING"} {
		l.becomes(leftOver, "0")
		m.must("BEGIN", sql)
		l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "UPDATE item SET sold = 1")
		l.client("n2").must("UPDATE other SET sold = 1")
		m.must("COMMIT")
	}
	l.CaughtUp()
	journaltest.Alike(l.Lab, "n1")
}

func TestUnchangedMigrationsPassBesideWriters(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Mesh.Link("n2", "n1").Delay(100 * time.Millisecond)
	stop := l.sell("item")
	m := l.client("n1").must("CREATE UNIQUE INDEX i ON item (id)", "DROP INDEX i; CREATE UNIQUE INDEX i ON item (id, price)")
	m.must("BEGIN", "UPDATE item SET price = 0 WHERE id < 0", toCents, "COMMIT", "DROP INDEX CONCURRENTLY i")
	stop()
	l.becomes(prices, "500")
}

func TestSessionLocksWhatItWrites(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	const convert = "UPDATE item SET price = price * 100"
	m := l.client("n1").must("GRANT ALL ON item TO reader", "SET healer.lock_writes = on")
	writer := l.client("n2").must("BEGIN", "UPDATE item SET price = 6 WHERE id = 1")
	done := m.start("BEGIN", convert)
	l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'used n2'", "1", "n1")
	writer.must("COMMIT")
	l.Must(<-done)
	l.client("n3").fails("lock timeout", "SET lock_timeout = '50ms'", "DELETE FROM item")
	m.must("COMMIT")
	l.becomes(prices, "500 600")
	l.becomes(leftOver, "0")

	l.Mesh.Link("n2", "n1").Delay(100 * time.Millisecond)
	stop := l.sell("item")
	m.must("ALTER TABLE item ADD note text; UPDATE item SET note = 'filled'")
	stop()

	l.login("n1", "reader").fails("42501", "SET healer.lock_writes = on", convert)
	m.must("SET healer.lock_writes = off", "BEGIN", convert)
	l.client("n3").must("SET lock_timeout = '5s'", "UPDATE item SET sold = 1 WHERE id < 0")
	m.must("ROLLBACK")
	m.fails("healer.lock_writes is 'always', but must be on or off", "SET healer.lock_writes = always", convert)
	m.fails("healer.record_ddl is 'never', but must be on or off", "SET healer.record_ddl = never", toCents)
}

func TestRowsThatAreMovedAndTruncatedAreAllOfThem(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	const (
		move = "INSERT INTO other SELECT id + 100 FROM item"
		ids  = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM "
	)
	m := l.client("n1").must("BEGIN", "LOCK item", move)
	l.client("n2").must("INSERT INTO item VALUES (4)")
	m.fails("40P01", "TRUNCATE item")
	l.becomes(ids+"item", "1 2 3 4")
	l.becomes(leftOver, "0")

	l.Log("a row that comes later waits, and stays")
	m.must("BEGIN", "LOCK item", move, "TRUNCATE item")
	late := l.client("n2").start("INSERT INTO item VALUES (5)")
	l.becomes(waiters, "1", "n2")
	m.must("COMMIT")
	l.Must(<-late)
	l.becomes(ids+"item", "5")
	l.becomes(ids+"other", "1 2 3 101 102 103 104")
	l.becomes(leftOver, "0")
	l.becomes(applyErrors, "0")

	l.Log("a TRUNCATE by itself needs no other node")
	l.Mesh.Link("n2", "n1").Cut()
	m.must("SET lock_timeout = '1s'", "TRUNCATE item")
}

func TestClientOfTheOriginGivesWayInADeadlock(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("BEGIN", toCents)
	done := l.client("n1").start("BEGIN", "SELECT FROM other", "SELECT FROM item")
	l.becomes("SELECT count(*) FROM pg_locks WHERE waitstart < clock_timestamp() - interval '1.2 s'", "1", "n1")
	m.must("ALTER TABLE other DROP sold", "COMMIT")
	if err := <-done; !strings.Contains(fmt.Sprint(err), "57014") {
		t.Errorf("the client has got %v", err)
	}
	l.becomes(prices, "500")
}

func TestSlowAgentDoesNotCountAgainstTheLockTimeout(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("SET lock_timeout = '1s'")
	// The agent cannot ask n2 for twins while this lock lasts, which is longer than the least patience of two seconds.
	obstacle := l.login("n2", "postgres").must("BEGIN", "LOCK healer_ddl.recent")
	done := m.start("SELECT pg_advisory_lock(42)", toCents)
	l.becomes(`SELECT count(*) FROM pg_stat_activity
		WHERE usename = 'app' AND state = 'active' AND query_start < clock_timestamp() - interval '3 s'`, "1", "n1")
	obstacle.must("COMMIT")
	l.Must(<-done)
	l.becomes(prices, "500")
}

func TestInstancesMigrateOnce(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Mesh.Link("n2", "n3").Delay(200 * time.Millisecond)
	const history = "SELECT count(*) FROM other WHERE id > 3"
	for i, migration := range []string{
		"CREATE TABLE IF NOT EXISTS fresh (id int); UPDATE item SET price = price * 100",
		toCents,
		"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; CREATE TABLE IF NOT EXISTS kept (id int)",
	} {
		var ends []<-chan error
		tools := []*client{l.client("n3"), l.client("n2"), l.client("n1")}
		for _, tool := range tools {
			ends = append(ends, tool.start("SELECT pg_advisory_lock(42)",
				fmt.Sprintf("BEGIN; %s; INSERT INTO other VALUES (%d); COMMIT", migration, 4+i), "SELECT pg_advisory_unlock(42)"))
		}
		passed := 0
		for at, end := range ends {
			err := <-end
			if err == nil {
				passed++
				continue
			}
			if !strings.Contains(err.Error(), "40001") {
				t.Fatal(err)
			}
			tools[at].must(fmt.Sprintf("DO 'BEGIN ASSERT (%s) = %d; END'", history, i+1), "SELECT pg_advisory_unlock(42)")
		}
		if passed != 1 {
			t.Fatalf("%s has passed %d times", migration, passed)
		}
		l.CaughtUp()
	}
	l.becomes(prices, "50000")
	l.becomes(leftOver, "0")

	l.Log("without a twin, a harmless migration needs no link")
	l.Mesh.Link("n2", "n1").Cut()
	l.client("n1").must("SELECT pg_advisory_lock(42)", "CREATE TABLE alone (id int)")

	l.Log("temporary tables and other tenants' schemas make no twins")
	l.Must(l.Mesh.Heal())
	l.client("n1").must("CREATE SCHEMA n2; CREATE SCHEMA n3")
	l.CaughtUp()
	for _, node := range []string{"n2", "n3"} {
		l.client(node).must("SELECT pg_advisory_lock(7); SET lock_timeout = '5s'; SET search_path = "+node, "BEGIN",
			"CREATE TEMP TABLE t (n int); CREATE INDEX ON t (n)", "CREATE TYPE mood AS ENUM ()")
	}
}

func TestTwinMayRunOnANodeThatDoesNotAnswerUntilThatIsFenced(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Must(l.Mesh.Kill(l.Context(), "n3"))
	m := l.client("n1").must("SELECT pg_advisory_lock(42)", "SET lock_timeout = '1s'")
	m.fails("40001) Node n3 takes no connection", "CREATE TABLE fresh (id int)")
	l.Exec("n1", "SELECT pg_replication_origin_create('healer:fence:app:1:n3:1:1')")
	m.must("RESET lock_timeout", "CREATE TABLE fresh (id int)")
}

func TestDroppingAnIndexSparesTheTablesOfForeignKeys(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("ALTER TABLE item ADD FOREIGN KEY (id) REFERENCES other; CREATE INDEX i ON item (sold)")
	l.becomes(leftOver, "0")
	m.must("BEGIN", "DROP INDEX i")
	l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "UPDATE item SET sold = 1")
	l.client("n2").must("SET lock_timeout = '5s'", "UPDATE other SET sold = 1")
}

func TestWhatCannotBeLockedIsRefused(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Everywhere(`DO $$ DECLARE s name; BEGIN FOR s IN SELECT subname FROM pg_subscription LOOP
		EXECUTE format('ALTER SUBSCRIPTION %I SET (password_required = false); ALTER SUBSCRIPTION %1$I OWNER TO app', s);
		END LOOP; END $$`)
	_, err := l.mesh.Connect(l.Context())
	l.Must(err)
	m := l.login("n1", "postgres")
	m.fails("55000) The owner of the subscriptions cannot SET ROLE to postgres", toCents)
	m.fails("55000", "CREATE RULE r AS ON DELETE TO item DO INSTEAD NOTHING")
	m.must("REINDEX TABLE item", "ALTER TABLE item DISABLE TRIGGER ALL", "ALTER TABLE item ENABLE TRIGGER ALL")
	m.must("CREATE INDEX ON item (sold)", "BEGIN", "SET LOCAL healer.record_ddl = off", toCents, "ROLLBACK")
	m.must("SET ROLE app", toCents)
	l.becomes(prices, "500")
}

func TestConcurrentUniqueIndexMeetsEveryRow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	const build = "CREATE UNIQUE INDEX CONCURRENTLY one ON item ((id % 10))"
	m := l.client("n1")
	early := l.client("n2").must("BEGIN", "INSERT INTO item VALUES (11)")
	done := m.start(build)
	l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'used n2'", "1", "n1")
	early.must("COMMIT")
	if err := <-done; !strings.Contains(fmt.Sprint(err), "23505") {
		t.Fatalf("the build has ended with %v", err)
	}
	l.client("n2").must("SET lock_timeout = '20s'", "DELETE FROM item WHERE id = 11")
	m.must("DROP INDEX one")
	l.becomes(leftOver, "0")

	reader := l.client("n1").must("BEGIN ISOLATION LEVEL REPEATABLE READ", "TABLE other")
	done = m.start(build)
	l.becomes("SELECT phase FROM pg_stat_progress_create_index", "waiting for old snapshots", "n1")
	late := l.client("n3").start("INSERT INTO item VALUES (12)")
	l.becomes(waiters, "1", "n3")
	l.client("n1").must("INSERT INTO item VALUES (4)")
	reader.must("COMMIT")
	l.Must(<-done)
	if err := <-late; !strings.Contains(fmt.Sprint(err), "23505") {
		t.Errorf("the duplicate has got %v", err)
	}
	l.becomes("SELECT count(*) FROM item", "4")
	l.becomes(applyErrors, "0")
	l.becomes(leftOver, "0")
}

func TestNewTablesHaveNoLateRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.client("n1").must(`CREATE TABLE a (id int PRIMARY KEY, n int); ALTER TABLE a ALTER n TYPE text USING -n;
		ALTER TABLE a DROP n; CREATE TABLE b (); DROP TABLE b`)
	l.CaughtUp()
	l.becomes(leftOver, "0")
}
