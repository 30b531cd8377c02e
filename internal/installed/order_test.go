package installed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/migration/recorder"
	"healer/internal/data/migration/tablelock"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/grants"
	"healer/topology"
)

// ordered has three writers and an agent's recorders. Healer's role is no superuser.
func ordered(t *testing.T) lab {
	t.Helper()
	l := unattended(t)
	l.attend()
	return l
}

// attend runs what an agent runs for the order of rows, until stop is called. It locks no table for a migration.
func (l lab) attend() (stop func()) {
	l.Helper()
	ctx, cancel := context.WithCancel(l.Context())
	log := slog.New(slog.NewTextHandler(l.Output(), nil))
	recorders := recorder.New("n2", l.mesh.Servers, log)
	listeners := tablelock.Service{
		Self: "n1", Servers: l.mesh.Servers, Log: log, Woken: recorders.Wake,
		Observation: func() topology.Observation { return topology.Observation{Nodes: l.mesh.Nodes} },
		Serves:      func(string) bool { return true },
		Mixed:       func() bool { return true },
		Maintenance: func() []string { return nil },
	}
	var running sync.WaitGroup
	running.Go(func() { recorders.Run(ctx) })
	running.Go(func() { listeners.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	l.Cleanup(stop)
	for _, node := range l.Mesh.Names() {
		l.becomes(node, "SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'awaiting' AND state = 'idle'", "1")
	}
	return stop
}

// unattended is ordered without the recorders.
func unattended(t *testing.T) lab {
	t.Helper()
	const old = `SET ROLE app; CREATE TABLE account (id int PRIMARY KEY, balance int);
		CREATE TABLE person (id int PRIMARY KEY, mail text UNIQUE, n int); CREATE TABLE post (author int REFERENCES person);
		CREATE TABLE keyless (a int); ALTER TABLE keyless REPLICA IDENTITY FULL; RESET ROLE`
	options := localpg.Options{Nodes: 3, Schema: []string{roles, old}, Conf: map[string]string{"max_prepared_transactions": "2"}}
	l := lab{Lab: pgtest.NewLab(t, options), role: "app"}
	l.Everywhere(grants.Script("healer") + installed.Script("healer"))
	l.mesh = journaltest.Observe(l.Lab, "healer", journal.Settings{Record: true, Places: 10}, false)
	l.mesh.Ordered = true
	_, err := l.mesh.Connect(l.Context())
	l.Must(err)
	return l
}

// link enables or disables the subscription of n3 to a node.
func (l lab) link(from, verb string) {
	l.Helper()
	sub, _ := l.mesh.Nodes[2].From(from)
	l.Exec("n3", fmt.Sprintf("ALTER SUBSCRIPTION %q %s", sub.Name, verb))
	l.becomes("n3", fmt.Sprintf("SELECT count(pid) > 0 FROM pg_stat_subscription WHERE subid = %d", sub.ID), fmt.Sprint(verb == "ENABLE"))
}

func (l lab) becomes(node, sql, want string) {
	l.Helper()
	l.Eventually(sql, func() error {
		if got := l.Text(node, "SELECT ("+sql+")::text"); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// overtake writes on n1 while n3 does not hear that, and then on n2, once that shows the first write. Each line
// of the second is a query.
func (l lab) overtake(first, second string) {
	l.Helper()
	l.link("n1", "DISABLE")
	l.Must(l.session("n1", "app").PgConn().Exec(l.Context(), first).Close())
	l.Eventually("n2 shows the first write", func() error {
		if got := journaltest.Rows(l.Lab, "n2"); got != journaltest.Rows(l.Lab, "n1") {
			return fmt.Errorf("it has %s", got)
		}
		return nil
	})
	l.run("n2", "app", strings.Split(second, "\n")...)
}

const (
	waitingSQL   = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'healer: waiting for n1'"
	overtakenSQL = "SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:overtaken:app:n1:%'"
	triggersSQL  = "SELECT count(*) FROM pg_trigger WHERE starts_with(tgname, '_healer_')"
)

func TestChangesOfARowStayInOrder(t *testing.T) {
	t.Parallel()
	l := ordered(t)
	l.migrate(`CREATE TABLE parts (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
		CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF parts DEFAULT;
		CREATE TABLE numbered (id serial PRIMARY KEY, n int)`,
		"ALTER TABLE account DISABLE TRIGGER ALL", "ALTER TABLE account ENABLE TRIGGER ALL")
	for _, c := range []struct{ name, first, second, table, want string }{
		{"an update", "INSERT INTO account VALUES (1, 1)", "UPDATE account SET balance = balance + 10", "account", "(1,11)"},
		{
			"an upsert after a rollback to a savepoint", "UPDATE account SET balance = 100",
			`BEGIN ISOLATION LEVEL SERIALIZABLE; SAVEPOINT s; DELETE FROM account; ROLLBACK TO s
			INSERT INTO account VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET balance = account.balance + 1; COMMIT`, "account", "(1,101)",
		},
		{"a key that is used again", "DELETE FROM account", "INSERT INTO account VALUES (1, 7)", "account", "(1,7)"},
		{"a referenced table", "INSERT INTO person VALUES (1, 'a', 1)", "UPDATE person SET n = 2", "person", "(1,a,2)"},
		{
			"a prepared transaction", "UPDATE person SET n = 3",
			"BEGIN; UPDATE person SET n = n + 1; PREPARE TRANSACTION 'p'\nCOMMIT PREPARED 'p'", "person", "(1,a,4)",
		},
		{"no key", "INSERT INTO keyless VALUES (1), (2)", "DELETE FROM keyless WHERE a = 1", "keyless", "(2)"},
		{"a move between new partitions", "INSERT INTO parts VALUES (1, 1)", "UPDATE parts SET id = 11", "parts", "(11,1)"},
		{"a key of a partition", "DELETE FROM high", "INSERT INTO parts VALUES (11, 2)", "parts", "(11,2)"},
		{
			"a lock that the earlier change needs",
			"INSERT INTO numbered VALUES (5, 1); DELETE FROM numbered; UPDATE account SET balance = 8",
			"INSERT INTO numbered VALUES (5, 2); UPDATE account SET balance = 9", "numbered", "(5,2)",
		},
	} {
		t.Log(c.name)
		l.overtake(c.first, c.second)
		l.becomes("n3", waitingSQL, "1")
		l.link("n1", "ENABLE")
		l.delivered()
		for _, node := range l.Mesh.Names() {
			l.expect(node, "SELECT string_agg(t::text, '') FROM "+c.table+" t", c.want)
		}
	}

	t.Log("a version that arrives while the statement runs")
	l.link("n1", "DISABLE")
	holder := l.session("n2", "app").PgConn()
	l.Must(holder.Exec(t.Context(), "SELECT pg_advisory_lock(1)").Close())
	slow := l.session("n2", "app").PgConn().Exec(t.Context(),
		"UPDATE person SET n = n + 10 WHERE (SELECT true FROM pg_advisory_xact_lock(1))")
	l.becomes("n2", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'", "1")
	l.run("n1", "app", "UPDATE person SET n = 1")
	l.becomes("n2", "SELECT n FROM person", "1")
	l.Must(holder.Close(t.Context()), slow.Close())
	l.becomes("n3", waitingSQL, "1")
	l.link("n1", "ENABLE")
	l.delivered()
	l.expect("n3", "SELECT n FROM person", "11")

	l.expect("n3", overtakenSQL, "0")
	if n := l.failures("n3"); n != 0 {
		t.Errorf("the apply workers of n3 have failed %d times", n)
	}
	if dump := journaltest.Schema(l.Lab, "n2"); strings.Contains(dump, "_healer_order") {
		t.Errorf("the dump has the triggers:\n%s", dump)
	}
}

func TestEveryWaitForOrderEnds(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	// PostgreSQL undoes the settings that a worker makes for a table of a lesser role.
	l.Exec("n3", "SET LOCAL healer.record_ddl = off; ALTER TABLE healer_ddl.journal OWNER TO healer")

	t.Log("the waiting subscription is disabled")
	l.overtake("INSERT INTO account VALUES (1, 1)", "UPDATE account SET balance = 2; INSERT INTO first VALUES (1)")
	l.becomes("n3", waitingSQL, "1")
	l.link("n2", "DISABLE")
	l.expect("n3", "SELECT count(*) FROM first", "0")

	t.Log("the earlier change does not come, and the wait outlasts wal_sender_timeout")
	l.link("n2", "ENABLE")
	l.becomes("n3", waitingSQL, "1")
	worker := l.Text("n3", "SELECT max(pid)::text FROM pg_stat_subscription")
	l.becomes("n3", "SELECT count(*) FROM pg_stat_activity WHERE pid = "+worker, "0")
	l.becomes("n3", "SELECT count(*) FROM first", "1")
	l.expect("n3", overtakenSQL, "1")

	t.Log("it does not wait again for that link")
	l.run("n1", "app", "UPDATE account SET balance = 3")
	l.becomes("n2", "SELECT balance FROM account", "3")
	l.run("n2", "app", "UPDATE account SET balance = 4; INSERT INTO first VALUES (2)")
	l.Eventually("n3 has the transaction", func() error {
		l.expect("n3", waitingSQL, "0")
		if l.Text("n3", "SELECT count(*)::text FROM first") != "2" {
			return errors.New("not yet")
		}
		return nil
	})

	t.Log("once it has come, the worker waits again")
	l.link("n1", "ENABLE")
	l.delivered()
	l.overtake("INSERT INTO keyless VALUES (1)", "DELETE FROM keyless")
	l.becomes("n3", waitingSQL, "1")
}

// records counts those that a client's queries cause on n2.
func (l lab) records(queries ...string) int {
	l.Helper()
	l.Exec("n2", "SELECT pg_create_logical_replication_slot('counted', 'test_decoding')")
	defer l.Exec("n2", "SELECT pg_drop_replication_slot('counted')")
	l.run("n2", "app", queries...)
	return pgtest.Value[int](l.Lab, "n2", `SELECT count(*) FROM pg_logical_slot_get_changes('counted', NULL, NULL)
		WHERE data ~ '^table healer_ddl.journal: INSERT'`)
}

func TestClientsDoWithoutARecorder(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := unattended(t)
	l.migrate("INSERT INTO account SELECT g, 0 FROM generate_series(1, 5000) g")
	const unanswered = "healer_ddl.state() -> 'unanswered'"

	t.Log("an agent is woken, but never answers")
	frozen := l.session("n2", "healer").PgConn()
	l.Must(frozen.Exec(t.Context(), "SET application_name = 'healer: awaiting migrations'").Close())
	l.run("n2", "app", "UPDATE account SET balance = 1 WHERE id = 1")
	l.expect("n2", unanswered, "true")

	t.Log("nobody waits again, or this would take hours")
	l.run("n2", "app", `SET statement_timeout = '30s'`, `DO $$ BEGIN
		FOR i IN 2..5000 LOOP UPDATE account SET balance = 1 WHERE id = i; END LOOP; END $$`)
	l.delivered()

	t.Log("the clients make the records themselves")
	l.overtake("UPDATE account SET balance = 7 WHERE id = 1", "UPDATE account SET balance = balance + 1 WHERE id = 1")
	l.becomes("n3", waitingSQL, "1")
	l.link("n1", "ENABLE")
	l.delivered()
	l.expect("n3", "SELECT balance FROM account WHERE id = 1", "8")

	t.Log("an agent that starts restores the order by itself")
	l.attend()
	l.becomes("n2", unanswered, "false")

	t.Log("only a recorder is cancelled, whatever the sequence says")
	other := l.session("n1", "postgres").PgConn()
	l.Must(other.Exec(t.Context(), "SELECT pg_advisory_lock(1)").Close())
	waiter := l.session("n1", "postgres").PgConn()
	waiting := waiter.Exec(t.Context(), "SELECT pg_advisory_lock(1)")
	l.becomes("n1", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'", "1")
	l.Exec("n1", fmt.Sprintf(`SELECT setval('healer_ddl.recorder_due', healer_ddl.clock() + 500),
		setval('healer_ddl.recorder_asleep', %d), healer_ddl.ask_for_record()`, waiter.PID()))
	l.Must(other.Close(t.Context()), waiting.Close())

	t.Log("a request that no agent has heard of makes nobody give up")
	l.Exec("n3", "SELECT setval('healer_ddl.asked', healer_ddl.clock() - 60000), setval('healer_ddl.recorder_due', 0)")
	l.run("n3", "app", "UPDATE account SET balance = 9 WHERE id = 2")
	l.expect("n3", "SELECT is_called FROM healer_ddl.answered", "true")
	l.delivered()
	l.overtake("UPDATE account SET balance = 2 WHERE id = 1", "UPDATE account SET balance = 3 WHERE id = 1")
	l.becomes("n3", waitingSQL, "1")
}

func TestLongTransactionsAndTheOrder(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("INSERT INTO person VALUES (1, 'a', 0)")
	const covered = "SELECT bool_and(a.xmin::text::bigint < last_value) FROM account a, healer_ddl.covered"
	l.run("n2", "app", "UPDATE person SET n = 1")

	t.Log("those of clients keep no version from being covered")
	l.run("n2", "app", "BEGIN; INSERT INTO keyless VALUES (1); PREPARE TRANSACTION 'p'")
	holder := l.session("n2", "app").PgConn()
	l.Must(holder.Exec(t.Context(), "BEGIN; SELECT FROM person FOR UPDATE").Close())
	l.migrate("INSERT INTO account SELECT g, 0 FROM generate_series(1, 20000) g")
	for range 2 { // the first record finds the oldest transaction, and the second that it has stayed
		l.migrate("UPDATE account SET balance = 1 WHERE id = 1")
		l.run("n2", "app", "DELETE FROM account WHERE id = 1; INSERT INTO account VALUES (1, 0)")
		l.delivered()
	}
	l.expect("n2", covered+" WHERE id > 1", "true")
	l.run("n2", "app", "COMMIT PREPARED 'p'")

	t.Log("beside that of an apply worker, a statement over many rows does not wait for each")
	l.run("n3", "app", "UPDATE account SET balance = 7 WHERE id = 1; UPDATE person SET n = 7")
	l.becomes("n2", "SELECT count(*) FROM pg_stat_subscription JOIN pg_stat_activity USING (pid) WHERE wait_event_type = 'Lock'", "1")
	l.run("n1", "app", "UPDATE account SET balance = 2 WHERE id > 1")
	l.becomes("n2", "SELECT max(balance) FROM account", "2")
	l.run("n2", "app", "SET statement_timeout = '20s'", "BEGIN; UPDATE account SET balance = 3 WHERE id > 1; ROLLBACK")
	l.expect("n2", covered+" WHERE id > 1", "false")

	t.Log("and the worker's versions get a record when it has committed")
	l.Must(holder.Close(t.Context()))
	l.delivered()
	if n := l.records("UPDATE person SET n = n + 1"); n == 0 {
		t.Error("there is no record")
	}
}

func TestOrderDisturbsNoClient(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("INSERT INTO account SELECT g, 0 FROM generate_series(1, 1000) g")

	t.Log("a unique column that keeps its value waits for no check of a foreign key")
	l.migrate("INSERT INTO person VALUES (1, 'a', 1)")
	author := l.session("n1", "app").PgConn()
	l.Must(author.Exec(l.Context(), "BEGIN; INSERT INTO post VALUES (1)").Close())
	l.migrate("SET lock_timeout = '5s'", "UPDATE person SET mail = 'a', n = 2")
	l.Must(author.Exec(l.Context(), "COMMIT").Close())

	t.Log("nor does a key, and a generated column is not computed anew")
	l.migrate(`CREATE FUNCTION once(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
			AS $$BEGIN ASSERT current_setting('my.done', true) IS NULL; RETURN $1; END$$;
		CREATE TABLE article (id int PRIMARY KEY, views int, body int, words int GENERATED ALWAYS AS (once(body)) STORED);
		INSERT INTO article VALUES (1, 0, 0)`)
	l.Must(author.Exec(l.Context(), "BEGIN; SELECT FROM article FOR KEY SHARE").Close())
	l.migrate("SET lock_timeout = '5s'; SET my.done = 1", "UPDATE article SET id = 1, views = 1")
	l.Must(author.Exec(l.Context(), "COMMIT").Close())

	t.Log("many rows need few records, and a node's own rows none")
	if n := l.records("UPDATE account SET balance = 1"); n < 1 || n > 10 { // a recorder that begins again repeats them
		t.Errorf("got %d records for another node's rows", n)
	}
	l.migrate("INSERT INTO first VALUES (1)")
	if n := l.records("UPDATE account SET balance = 2; INSERT INTO account VALUES (0, 0)"); n != 0 {
		t.Errorf("got %d records for its own rows", n)
	}
	client := l.session("n2", "app")
	l.Must(client.PgConn().Exec(l.Context(), "BEGIN; UPDATE account SET balance = 3").Close())

	t.Log("a table that is in use keeps its triggers for now")
	l.mesh.Ordered = false
	if _, err := l.mesh.Connect(l.Context()); !postgres.Is(err, journal.CodeUnordered) {
		t.Errorf("got %v, want %s", err, journal.CodeUnordered)
	}
	l.expect("n2", triggersSQL, "4")
	l.Must(client.PgConn().Exec(l.Context(), "COMMIT").Close())
	_, err := l.mesh.Connect(l.Context())
	l.Must(err)
	l.expect("n2", triggersSQL, "0")
}

func TestTriggersOfEachTableTakeFewCatalogRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const tables = 300
	create := fmt.Sprintf(`DO $$BEGIN FOR i IN 1..%d LOOP
		EXECUTE 'CREATE TABLE t' || i || ' (id int PRIMARY KEY)'; END LOOP; END$$`, tables)
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{create}})
	l.Exec("n1", installed.Script("postgres"))
	l.Exec("n1", `CREATE FUNCTION rows_read() RETURNS bigint LANGUAGE plpgsql AS $$BEGIN
		PERFORM healer_ddl.order_tables(ARRAY(SELECT healer_ddl.misordered(true)::oid), true, true);
		ASSERT NOT EXISTS (SELECT healer_ddl.misordered(true)) AND EXISTS (SELECT healer_ddl.misordered(false));
		RETURN (SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_sys_tables
			WHERE relname IN ('pg_trigger', 'pg_subscription_rel'));
	END$$`)
	if each := pgtest.Value[int64](l, "n1", "SELECT rows_read()") / tables; each > 100 {
		t.Errorf("%d rows were read for each table", each)
	}
}
