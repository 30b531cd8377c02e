package nodes_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"healer/internal/command/uninstall"
	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// migrates runs a migration as the application on a node, and expects it on all nodes. No agent runs, so it can only be a record.
func (l *lab) migrates(node, table string) {
	l.Helper()
	l.Exec(node, fmt.Sprintf(`BEGIN READ WRITE; SET LOCAL ROLE app; CREATE TABLE %[1]s (id serial PRIMARY KEY); INSERT INTO %[1]s DEFAULT VALUES; COMMIT`, table))
	for _, n := range l.Mesh.Names() {
		l.Eventually(table+" is on "+n, func() error {
			return l.Mesh.Exec(l.Context(), n, "SELECT 1 / count(*) FROM "+table)
		})
	}
}

// Healer's role is no superuser, and all nodes but n1 are read-only. Schema changes pass from the moment that a command has ended.
func TestNodesJoinTheJournal(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const roles = `CREATE ROLE app LOGIN; CREATE ROLE healer LOGIN PASSWORD 'hush'; ALTER DATABASE app OWNER TO app`
	passfile := filepath.Join(t.TempDir(), "pgpass")
	login := "healer passfile=" + passfile
	if err := os.WriteFile(passfile, []byte("*:*:*:healer:hush\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := newLabAs(t, localpg.Options{Major: 17, Scram: true, Schema: []string{roles, `CREATE SCHEMA "Odd"`}}, " user="+login)
	l.unlink()
	programs, err := localpg.Find(17)
	l.Must(err, os.WriteFile(l.file, []byte(l.text()+"writers: primary\n"), 0o600))
	l.Exec("n1", `DROP SCHEMA "Odd"; SET ROLE app; CREATE TABLE first (id int PRIMARY KEY); INSERT INTO first VALUES (1); CREATE EXTENSION citext; RESET ROLE`)
	for _, n := range l.Mesh.Names() {
		l.Exec(n, grants.Script("healer")+`GRANT pg_create_subscription, pg_signal_backend TO healer; GRANT USAGE, CREATE ON SCHEMA public TO app;
			GRANT ALTER SYSTEM ON PARAMETER default_transaction_read_only TO healer; GRANT EXECUTE ON FUNCTION pg_reload_conf() TO healer; RESET ALL`)
	}
	add := func(name string) []string {
		return []string{"add", name, "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node(name).Port())}
	}
	l.Exec("n1", installed.Script("healer"))
	l.Exec("n2", installed.Script("healer"))
	l.ok(new(struct{}), add("n2")...)
	const made = `SELECT concat(extowner::regrole, ' ', (SELECT count(*) FROM pg_stats WHERE tablename = 'first')) FROM pg_extension WHERE extname = 'citext'`
	if got := l.Text("n2", made); got != "app 1" {
		t.Errorf("the extension's owner and the number of statistics are %s", got)
	}
	journaltest.Connect(l.Lab, login, journal.Settings{Record: true}, true, "n1", "n2")

	l.fails("run the output of healer grants", add("n3")...)
	l.Exec("n3", installed.Script("healer"))
	l.ok(new(struct{}), add("n3")...)
	l.migrates("n1", "after_add")
	l.migrates("n3", "from_new_node")

	l.ok(new(struct{}), "rebuild", "n3", "--wipe", "--force", "--yes")
	l.migrates("n3", "after_rebuild")
	l.ok(new(struct{}), "readmit", "n3", "--force", "--yes")
	l.migrates("n3", "after_readmit")
	l.migrates("n1", "last")
	places := map[int64]bool{}
	for _, n := range l.Mesh.Names() {
		places[pgtest.Value[int64](l.Lab, n, "SELECT last_value FROM healer_ddl.place")] = true
	}
	if len(places) != 3 {
		t.Errorf("three nodes have the places %v", places)
	}
	l.uninstalls()
}

// uninstalls removes Healer while a migration is still on its way to n2. It must arrive, and so must later rows.
func (l *lab) uninstalls() {
	l.Helper()
	blocker, err := pgx.Connect(l.Context(), l.Mesh.Node("n2").DSN())
	l.Must(err)
	defer func() { _ = blocker.Close(l.Context()) }()
	l.Must(blocker.PgConn().Exec(l.Context(), "BEGIN READ WRITE; LOCK first").Close())
	l.Exec("n1", "BEGIN; INSERT INTO first VALUES (2); SET LOCAL ROLE app; ALTER TABLE first ADD late int; COMMIT")
	cmd := uninstall.Command(func(dsn string) (string, error) { return dsn, nil })
	cmd.SetArgs([]string{"--config", l.file, "--yes"})
	cmd.SetOut(io.Discard)
	done := make(chan error, 1)
	go func() { done <- cmd.ExecuteContext(l.Context()) }()
	l.Eventually("recording has stopped", func() error {
		return l.Mesh.Exec(l.Context(), "n1", "SELECT 1 / (NOT healer_ddl.active())::int")
	})
	l.Must(blocker.Close(l.Context()), <-done)
	l.Exec("n1", "INSERT INTO first VALUES (3, 3)")
	const left = `SELECT (SELECT count(*) FROM pg_event_trigger) + (SELECT count(*) FROM pg_db_role_setting)
		+ (SELECT count(*) FROM pg_roles WHERE rolname ~ '^healer_') + (SELECT count(*) FROM pg_namespace WHERE nspname ~ '^healer')`
	for _, n := range l.Mesh.Names() {
		l.Eventually("the last row is on "+n, func() error { return l.Mesh.Exec(l.Context(), n, "SELECT 1 / count(*) FROM first WHERE late = 3") })
		if count := pgtest.Value[int64](l.Lab, n, left); count > 0 {
			l.Errorf("%d objects are left on %s", count, n)
		}
	}
}
