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

func TestCopyBecomesAServerOfItsOwn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{"CREATE TABLE orders (id serial PRIMARY KEY)"}})
	journaltest.Connect(l, "postgres", journal.Settings{Record: true}, true)
	l.Exec("n1", "INSERT INTO orders SELECT FROM generate_series(1, 5)")
	l.CaughtUp()
	spare, err := l.Mesh.StartStandby(t.Context(), "n2", localpg.StandbyOptions{})
	l.Must(err)
	run := func(want, dsn, flag string) {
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
	onCopy := func(sql string) error {
		_, err := spare.Exec(t.Context(), sql)
		return err
	}
	run("seems to be a live node", l.Mesh.Node("n2").DSN(), "--yes")
	run("still in recovery", spare.DSN(), "--yes")
	l.Must(spare.Promote(t.Context()))
	l.Must(onCopy("ALTER SYSTEM SET synchronous_standby_names = 'gone'"), onCopy("ALTER SYSTEM SET default_transaction_read_only = on"), spare.Reload())
	run("DROP SUBSCRIPTION", spare.DSN(), "--dry-run")
	run("DROP SUBSCRIPTION", spare.DSN(), "--yes")
	l.Eventually("the copy is writable", func() error { return onCopy("CREATE TABLE mine ()") })
	l.Must(onCopy(`DO $$ BEGIN INSERT INTO orders DEFAULT VALUES; ASSERT to_regnamespace('healer_ddl') IS NULL AND NOT EXISTS (TABLE pg_subscription); END $$`))

	l.Exec("n1", "INSERT INTO orders SELECT FROM generate_series(1, 5)")
	l.CaughtUp()
	if got := l.Text("n2", "SELECT count(*)::text FROM orders"); got != "10" {
		t.Errorf("the real node has %s rows, want 10", got)
	}
}
