package tablelock_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/migration/tablelock"
	"healer/internal/lab/localpg/pgtest"
)

func TestMigrationsBesideWritersLeaveNoLateRow(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.Mesh.Link("n2", "n1").Delay(20 * time.Millisecond)
	l.Mesh.Link("n3", "n2").Delay(30 * time.Millisecond)
	l.Mesh.Link("n1", "n3").Delay(60 * time.Millisecond) // so n2's new rows get there before the migration
	stop := l.write("item", "other")
	l.client("n1").must(toCents, `ALTER TABLE item RENAME price TO cents; ALTER TABLE other DROP price`)
	l.client("n2").must(`ALTER TABLE item ADD price int; UPDATE item SET price = cents + 1;
		ALTER TABLE item ALTER price SET NOT NULL, DROP cents`)
	l.CaughtUp()
	l.becomes(applyErrors, "0")
	// The first write under a new name may reach n3 too early, and is then applied again.
	l.client("n1").must(`ALTER TABLE item RENAME TO product; CREATE VIEW item AS TABLE product`)
	stop()
	l.becomes(prices, "501")
}

func TestRowsOfARenamedTableWaitForItsMigration(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("BEGIN", "ALTER TABLE item RENAME TO product")
	l.Mesh.Link("n1", "n3").Cut()
	m.must("COMMIT")
	l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'healer: waiting for n1'", "1", "n3")
	l.client("n2").must("INSERT INTO product VALUES (4, 7)")
	l.Must(l.Mesh.Heal())
	l.CaughtUp()
	l.becomes("SELECT count(*) FROM product", "4")
	l.becomes(applyErrors+" WHERE subname ~ 'from_n2'", "0", "n3")
}

func TestWritersWaitAsOnOneServer(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	early := l.client("n2").must("BEGIN", "INSERT INTO item VALUES (4, 7)")
	m := l.client("n1")
	m.fails("55P03) On n2, a transaction that uses the table is still open", "SET lock_timeout = '3s'", toCents)
	done := m.start("RESET lock_timeout", "BEGIN", toCents)
	early.must("COMMIT")
	l.Must(<-done)

	l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "UPDATE item SET sold = 1")
	late := l.client("n3").start("UPDATE item SET price = price + 1 WHERE id = 1")
	l.becomes(waiters, "1", "n3")
	l.client("n2").must("UPDATE other SET sold = 1")
	l.becomes("SELECT min(sold) FROM other", "1")
	m.must("COMMIT")
	l.Must(<-late)
	l.becomes(prices, "500 501 700")

	l.Log("readers go on beside an index build, and a rollback to a savepoint unlocks")
	m.must("BEGIN", "SAVEPOINT s", "SELECT healer_ddl.lock_table('item')", "ROLLBACK TO s", "CREATE UNIQUE INDEX ON other (id)")
	l.client("n2").must("UPDATE item SET sold = 2", "TABLE other")
	late = l.client("n3").start("DELETE FROM other")
	l.becomes(waiters, "1", "n3")
	m.must("ROLLBACK")
	l.Must(<-late)
	l.becomes(leftOver, "0")
}

func TestStoppedLinkFailsTheMigrationUnlessItsNodeIsFenced(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Mesh.Link("n3", "n2").Cut()
	m := l.client("n1").must("SET lock_timeout = '3s'")
	m.fails("55P03) The changes of n3 do not arrive on n2", toCents)
	m.must("BEGIN", "ALTER TABLE item ADD note text", "CREATE INDEX ON item (note)",
		"CREATE TABLE new (id int)", "ALTER TABLE new ADD FOREIGN KEY (id) REFERENCES other", "COMMIT")
	l.becomes(prices, "5")
	l.Exec("n1", "SELECT pg_replication_origin_create('healer:fence:app:1:n3:1:1')")
	m.fails("55P03) The recovery of n3 has not finished", toCents)
	l.Must(l.Mesh.Heal())
	l.CaughtUp()
	l.Mesh.Link("n3", "n2").Cut()
	l.Mesh.Link("n1", "n3").Cut()
	m.must("RESET lock_timeout", toCents)
	l.client("n2").must("INSERT INTO item VALUES (4, 500)")
	l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'healer: waiting for n1'", "1", "n3")
	l.Must(l.Mesh.Heal())
	l.CaughtUp()
	l.becomes(prices, "500")
}

func TestTransactionThatKeepsRowsOutSucceedsWhenItIsRepeated(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1")
	for _, first := range []string{"CREATE INDEX ON item (sold)", "UPDATE item SET sold = 0"} {
		l.CaughtUp()
		writer := l.client("n2").must("BEGIN", "UPDATE item SET price = price + 1 WHERE id = 1")
		done := m.start("BEGIN", first, toCents)
		l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'used n2' AND EXISTS ("+
			"SELECT FROM pg_stat_activity WHERE usename = 'app' AND query ~ 'USING')", "1", "n1")
		writer.must("COMMIT")
		if err := <-done; !strings.Contains(fmt.Sprint(err), "40P01") {
			t.Fatalf("after %s, the migration has ended with %v", first, err)
		}
		l.becomes(leftOver, "0")
		m.must("BEGIN", first)
		l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "DELETE FROM item")
		m.must(toCents, "COMMIT")
	}
	l.becomes(prices, "50000 60100")
}

func TestFailedTransactionOfOneTenantLocksNothingForAnother(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	const first = "UPDATE item SET sold = 0"
	tenant := l.client("n1").must("CREATE SCHEMA b; CREATE TABLE b.item (LIKE item INCLUDING ALL)", "SET search_path = b")
	l.CaughtUp()
	writer := l.client("n2").must("BEGIN", "UPDATE item SET price = 6 WHERE id = 1")
	m := l.client("n1")
	done := m.start("BEGIN", first, toCents)
	l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'used n2'", "1", "n1")
	writer.must("COMMIT")
	if err := <-done; !strings.Contains(fmt.Sprint(err), "40P01") {
		t.Fatalf("the migration has ended with %v", err)
	}
	l.becomes(leftOver, "0")
	tenant.must("BEGIN", first)
	l.client("n2").must("SET lock_timeout = '50ms'", "DELETE FROM item WHERE id < 0", "DELETE FROM b.item")
	tenant.must("COMMIT")
	m.must("BEGIN", first)
	l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "DELETE FROM item")
}

func TestNextMigrationLocksWithTheSessionsOfTheLast(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1")
	const sessions = `SELECT string_agg(pid::text, ' ') FROM pg_stat_activity WHERE application_name ~ '^healer: gate'`
	seen := map[string]int{}
	const migrations = 6
	for range migrations {
		m.must("BEGIN", "ALTER TABLE item ALTER price TYPE bigint USING price * 2")
		l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "DELETE FROM item")
		for pid := range strings.FieldsSeq(l.Text("n2", sessions)) {
			seen[pid]++
		}
		m.must("COMMIT")
		l.becomes(leftOver, "0")
	}
	l.becomes(prices, "320")
	if len(seen) == 2*migrations {
		t.Errorf("each gate and gatekeeper has had a new session: %v", seen)
	}
	l.becomes("SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE usename = 'healer' AND locktype = 'advisory'", "0")
}

func TestBusyTableIsLockedAtTheFirstStatementOfATransaction(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	stop := l.sell("item")
	l.becomes("SELECT n_tup_upd > 0 FROM pg_stat_user_tables WHERE relname = 'item'", "t")
	l.client("n1").must("BEGIN", "ALTER TABLE item ADD cents int", "UPDATE item SET cents = price * 100",
		"ALTER TABLE item ALTER cents SET NOT NULL", "COMMIT")
	l.Mesh.Link("n2", "n1").Delay(200 * time.Millisecond)
	l.client("n1").must("ALTER TABLE item ADD unit text DEFAULT 'new'; UPDATE item SET unit = 'old'")
	stop()
	l.becomes("SELECT sum(cents) FROM item WHERE unit = 'old'", "1500")
}

func TestTwoMigrationsDoNotHangEachOther(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	stop := l.sell("item")
	a, b := l.client("n2"), l.client("n3")
	first, second := a.start(toCents), b.start(toCents+" * 1")
	l.Must(<-first, <-second)
	stop()
	l.becomes(prices, "50000")

	a.must("BEGIN", "ALTER TABLE item DROP sold")
	b.must("BEGIN", "ALTER TABLE other DROP price")
	first = a.start("ALTER TABLE other DROP sold", "COMMIT")
	b.fails("A migration on n2 has the lock", toCents)
	l.Must(<-first)
	l.CaughtUp()
	journaltest.Alike(l.Lab, "n1")
}

func TestClientThatDeadlocksWithTheMigrationIsCancelled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("BEGIN", toCents)
	writer := l.client("n2").start("BEGIN", "UPDATE other SET sold = 1", "UPDATE item SET sold = 1")
	l.becomes(waiters, "1", "n2")
	m.must("ALTER TABLE other DROP price", "COMMIT")
	if err := <-writer; !strings.Contains(fmt.Sprint(err), "57014") {
		t.Errorf("the client has got %v", err)
	}
	l.becomes(prices, "500")
}

func TestNoLockOutlivesItsAgentOrItsOrigin(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.client("n3").must("BEGIN", toCents)
	m := l.client("n1").must("BEGIN", "ALTER TABLE other DROP sold")
	l.Must(l.Mesh.Kill(l.Context(), "n3"))
	l.client("n2").must("UPDATE item SET sold = 1")
	l.stop()
	l.client("n2").must("UPDATE other SET sold = 1")
	m.fails("40001", "COMMIT")
	l.becomes(leftOver, "0", "n1", "n2")

	m.must(toCents)
	if said := m.warnings.String(); !strings.Contains(said, "No Healer agent answers") {
		t.Errorf("without an agent the client is told %q", said)
	}
}

func TestCommitChecksTheLockWhateverSetConstraintsSays(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const immediate = "SET CONSTRAINTS ALL IMMEDIATE"
	for name, statements := range map[string][]string{
		"before":      {immediate, toCents},
		"after":       {toCents, immediate, immediate},
		"by its name": {toCents, "SET CONSTRAINTS healer_ddl.at_commit IMMEDIATE"},
		"and back":    {toCents, immediate, "SET CONSTRAINTS ALL DEFERRED"},
		"rolled back": {toCents, "SAVEPOINT s", immediate, "ROLLBACK TO s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			m := l.client("n1").must("BEGIN ISOLATION LEVEL SERIALIZABLE").must(statements...).must("COMMIT")
			l.becomes(prices, "500")
			m.must("BEGIN").must(statements...)
			l.stop()
			l.becomes(leftOver, "0") // a server ends a session a moment after the agent has hung up
			m.fails("40001", "COMMIT")
			l.becomes("SELECT count(*) FROM healer_ddl.pending", "0")
		})
	}
}

func TestEveryNodeShowsADeployment(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	// It is asked as the superuser here, so the agent's role is named.
	deploying := "SELECT " + strings.Replace(tablelock.Deploying, "session_user", "'healer'", 1)
	l.login("n2", "reader").must("SET application_name = 'healer: kept for migrations'")
	l.becomes(deploying, "f")
	l.client("n1").must(toCents)
	l.becomes(deploying, "t")
	l.becomes(deploying, "f")
}

// A parallel apply worker gets the first statements of a large transaction before its last requests.
func TestLargeMigrationOfPartitions(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must(`CREATE TABLE split (LIKE item INCLUDING ALL) PARTITION BY LIST (id);
		CREATE TABLE part PARTITION OF split DEFAULT; INSERT INTO split TABLE item`)
	l.CaughtUp()
	stop := l.sell("part")
	m.must("BEGIN", "ALTER TABLE item ADD note text", "INSERT INTO item SELECT i, 5 FROM generate_series(4, 5000) i",
		toCents, "UPDATE item SET note = ''", "ALTER TABLE split ALTER price TYPE bigint USING -price", "COMMIT")
	stop()
	l.becomes(prices, "500")
	l.becomes("SELECT sum(price) FROM split", "-15")
}

func TestMigrationWhoseSnapshotLacksRowsMayNotReadThem(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	stop := l.sell("item")
	m := l.client("n1").must("SET default_transaction_isolation = 'repeatable read'")
	m.fails("needs the isolation level", "SELECT healer_ddl.lock_table('item')")
	l.Mesh.Link("n2", "n1").Delay(300 * time.Millisecond)
	l.client("n2").must("UPDATE item SET price = 5 WHERE id = 2")
	m.fails("after the migration's snapshot", "ALTER TABLE item RENAME TO old; CREATE TABLE item AS TABLE old")
	m.must(toCents + ", ADD CHECK (price > 0), ALTER sold SET NOT NULL")
	m.must("BEGIN ISOLATION LEVEL READ COMMITTED", "SELECT healer_ddl.lock_table('item')",
		"UPDATE item SET price = price + 1", "COMMIT")
	stop()
	l.becomes(prices, "501")
}

func TestKeyIsConvertedBesideWritersOfItsChildren(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	stop := l.sell("other", "item")
	l.client("n1").must("ALTER TABLE other ADD FOREIGN KEY (id) REFERENCES item",
		"BEGIN", "SELECT healer_ddl.lock_table('other')", "ALTER TABLE item ALTER id TYPE bigint", "COMMIT")
	stop()
	m := l.client("n1").must("BEGIN", "ALTER TABLE item ALTER id TYPE numeric")
	l.client("n2").fails("lock timeout", "SET lock_timeout = '50ms'", "TABLE other")
	m.must("COMMIT")
}

func TestMigrationRunsWithAWarningDuringAnUpgrade(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.mixed.Store(true)
	m := l.client("n1").must(toCents)
	l.mixed.Store(false)
	l.Exec("n3", "SET healer.record_ddl = off; DROP FUNCTION healer_ddl.steer_gates")
	m.must(toCents)
	l.becomes(prices, "50000")
	for _, want := range []string{"An agent is of an earlier release", "Node n3 has the triggers of an earlier release"} {
		if said := m.warnings.String(); !strings.Contains(said, want) {
			t.Errorf("the client is told %q, want %q", said, want)
		}
	}
}
