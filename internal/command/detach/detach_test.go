package detach_test

import (
	"strings"
	"testing"

	"healer/internal/command/detach"
	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func run(t *testing.T, want, dsn, flag string) {
	t.Helper()
	var out strings.Builder
	cmd := detach.Command()
	cmd.SetArgs([]string{"--dsn", dsn, flag})
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	if err := cmd.ExecuteContext(t.Context()); !strings.Contains(out.String(), want) {
		t.Fatalf("got %v and %s, want %q", err, &out, want)
	}
}

func TestFencedNodeIsNotDetached(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{"CREATE TABLE orders (id int PRIMARY KEY)"}})
	n2 := l.Mesh.Node("n2")
	l.Exec("n1", "ALTER SUBSCRIPTION sub_n1_from_n2 DISABLE")
	l.Eventually("nobody reads from n2", func() error {
		_, err := n2.Exec(t.Context(), `DO $$ BEGIN
			ASSERT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walsender'); END $$`)
		return err
	})
	run(t, "may be a fenced node", n2.DSN(), "--yes")
	const links = "SELECT count(*)::text FROM pg_subscription, pg_replication_slots WHERE subenabled"
	if l.Text("n2", links) != "1" {
		t.Fatal("n2 has lost its subscription or its slot")
	}

	// Now it is like a disk snapshot that was started as the manual says.
	l.Exec("n2", "ALTER SYSTEM SET max_logical_replication_workers = 0")
	l.Must(n2.Restart(t.Context(), localpg.Fast))
	run(t, "the server is detached", n2.DSN(), "--yes")
}

func TestCopyBecomesAServerOfItsOwn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{"CREATE TABLE orders (id serial PRIMARY KEY)"}})
	journaltest.Connect(l, "postgres", journal.Settings{Record: true}, true)
	l.Exec("n1", "INSERT INTO orders SELECT FROM generate_series(1, 5)")
	l.CaughtUp()
	spare, err := l.Mesh.StartStandby(t.Context(), "n2", localpg.StandbyOptions{})
	l.Must(err)
	onCopy := func(sql string) error {
		_, err := spare.Exec(t.Context(), sql)
		return err
	}
	run(t, "seems to be a live node", l.Mesh.Node("n2").DSN(), "--yes")
	run(t, "still in recovery", spare.DSN(), "--yes")
	l.Must(spare.Promote(t.Context()))
	l.Must(onCopy("ALTER SYSTEM SET synchronous_standby_names = 'gone'"), onCopy("ALTER SYSTEM SET default_transaction_read_only = on"), spare.Reload())
	run(t, "DROP SUBSCRIPTION", spare.DSN(), "--dry-run")
	run(t, "DROP SUBSCRIPTION", spare.DSN(), "--yes")
	l.Eventually("the copy is writable", func() error { return onCopy("CREATE TABLE mine ()") })
	l.Must(onCopy(`DO $$ BEGIN INSERT INTO orders DEFAULT VALUES; ASSERT to_regnamespace('healer_ddl') IS NULL AND NOT EXISTS (TABLE pg_subscription); END $$`))

	l.Exec("n1", "INSERT INTO orders SELECT FROM generate_series(1, 5)")
	l.CaughtUp()
	if got := l.Text("n2", "SELECT count(*)::text FROM orders"); got != "10" {
		t.Errorf("the real node has %s rows, want 10", got)
	}
}
