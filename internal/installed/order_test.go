package installed_test

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/grants"
)

// ordered has three writers, and Healer's role is no superuser.
func ordered(t *testing.T) lab {
	t.Helper()
	const old = `SET ROLE app; CREATE TABLE account (id int PRIMARY KEY, balance int);
		CREATE TABLE person (id int PRIMARY KEY, mail text UNIQUE, n int); CREATE TABLE post (author int REFERENCES person);
		CREATE TABLE keyless (a int); ALTER TABLE keyless REPLICA IDENTITY FULL; RESET ROLE`
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 3, Schema: []string{roles, old}}), role: "app"}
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

// overtake writes on n1 while n3 does not hear that, and then on n2, once that shows the first write.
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
	l.Must(l.session("n2", "app").PgConn().Exec(l.Context(), second).Close())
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
			`BEGIN ISOLATION LEVEL SERIALIZABLE; SAVEPOINT s; DELETE FROM account; ROLLBACK TO s;
			INSERT INTO account VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET balance = account.balance + 1; COMMIT`, "account", "(1,101)",
		},
		{"a key that is used again", "DELETE FROM account", "INSERT INTO account VALUES (1, 7)", "account", "(1,7)"},
		{"a referenced table", "INSERT INTO person VALUES (1, 'a', 1)", "UPDATE person SET n = 2", "person", "(1,a,2)"},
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

	t.Log("once it has come, the worker waits again")
	l.link("n1", "ENABLE")
	l.delivered()
	l.overtake("INSERT INTO keyless VALUES (1)", "DELETE FROM keyless")
	l.becomes("n3", waitingSQL, "1")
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

	t.Log("many rows need one record, and a node's own rows none")
	client := l.session("n2", "app")
	var records int
	l.Must(client.PgConn().Exec(l.Context(), "BEGIN; UPDATE account SET balance = 1; UPDATE account SET balance = 2").Close())
	l.Must(client.QueryRow(l.Context(), "SELECT pg_stat_get_xact_tuples_inserted('healer_ddl.journal'::regclass)").Scan(&records))
	if records != 1 {
		t.Errorf("got %d records, want 1", records)
	}

	t.Log("a table that is in use keeps its triggers for now")
	l.mesh.Ordered = false
	if _, err := l.mesh.Connect(l.Context()); !postgres.Is(err, journal.CodeUnordered) {
		t.Errorf("got %v, want %s", err, journal.CodeUnordered)
	}
	l.expect("n2", triggersSQL, "3")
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
