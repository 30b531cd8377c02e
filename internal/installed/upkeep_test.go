package installed_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// program runs one of n1's client programs.
func (l lab) program(name string, args ...string) {
	l.Helper()
	path := filepath.Join(l.Text("n1", "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), name)
	if out, err := exec.CommandContext(l.Context(), path, args...).CombinedOutput(); err != nil {
		l.Fatalf("%s: %v\n%s", name, err, out)
	}
}

// The application's role can still dump the database. A copy, restored once or over itself, takes migrations and records none.
func TestDumpAndRestore(t *testing.T) {
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate("CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES; CREATE MATERIALIZED VIEW v AS TABLE t")
	dsn, archive := l.Mesh.Node("n1").DSN(), filepath.Join(t.TempDir(), "archive")
	l.program("pg_dump", "--format=custom", "--no-subscriptions", "--file="+archive, dsn+" user=app")
	l.Exec("n1", "CREATE DATABASE restored OWNER app")
	l.program("pg_restore", "--exit-on-error", "--dbname="+dsn+" dbname=restored", archive)
	l.program("pg_restore", "--exit-on-error", "--clean", "--dbname="+dsn+" dbname=restored", archive)

	conn, err := pgx.Connect(t.Context(), dsn+" dbname=restored")
	l.Must(err)
	defer func() { _ = conn.Close(t.Context()) }()
	l.Must(conn.PgConn().Exec(t.Context(), "SET ROLE app; ALTER TABLE t ADD x int; CREATE TABLE u AS TABLE v; RESET ROLE").Close())
	var rows int
	var active bool
	l.Must(conn.QueryRow(t.Context(), "SELECT count(*), healer_ddl.active() FROM u").Scan(&rows, &active))
	if rows != 1 || active {
		t.Errorf("the copy has %d rows and records: %t", rows, active)
	}
}

// recording is a mesh of that version whose nodes are both written to.
func recording(t *testing.T, major int, prepare func(lab)) lab {
	t.Helper()
	pgtest.Exhaustive(t)
	t.Parallel()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Major: major, Schema: []string{roles}}), role: "app"}
	prepare(l)
	l.mesh = journaltest.Connect(l.Lab, "postgres", journal.Settings{Record: true, Places: 10}, false)
	l.migrate("CREATE TABLE before (id serial PRIMARY KEY); INSERT INTO before DEFAULT VALUES")
	return l
}

// goesOn expects that n2 follows a migration and records one, with the numbers of its place, and that nothing had to be set up again.
func (l lab) goesOn() {
	l.Helper()
	l.Exec("n1", "ALTER TABLE before ADD made timestamptz DEFAULT clock_timestamp()")
	l.CaughtUp()
	l.Exec("n2", "CREATE TABLE after (id serial PRIMARY KEY)")
	l.Exec("n2", "INSERT INTO after DEFAULT VALUES")
	l.CaughtUp()
	l.expect("n1", "TABLE after", "2")
	journaltest.Alike(l.Lab, "n1")
}

func TestUpgradedNodeGoesOn(t *testing.T) {
	pgtest.Exhaustive(t)
	pgtest.NeedsMajors(t, 17, 18)
	l := recording(t, 17, func(lab) {})
	for _, n := range l.Mesh.Names() {
		l.CaughtUp()
		server := l.Mesh.Node(n)
		l.Must(server.Stop(t.Context(), localpg.Fast))
		l.Must(server.Upgrade(t.Context(), 18))
		l.Must(server.Start(t.Context()))
	}
	l.goesOn()
}

// A standby has none of the unlogged objects' contents.
func TestPromotedStandbyGoesOn(t *testing.T) {
	pgtest.Exhaustive(t)
	pgtest.NeedsMajors(t, 18)
	var standby *localpg.Standby
	l := recording(t, 18, func(l lab) {
		var err error
		standby, err = l.Mesh.StartStandby(t.Context(), "n2", localpg.StandbyOptions{Slots: true})
		l.Must(err)
		t.Cleanup(func() { l.Must(standby.Close()) })
	})
	l.CaughtUp()
	l.Must(standby.WaitCaughtUp(t.Context(), "."))
	l.Must(l.Mesh.Kill(t.Context(), "n2"))
	l.Must(standby.TakeOver(t.Context()))
	l.Must(l.Mesh.Node("n2").Promote(t.Context()))
	l.goesOn()
}
