package nodes_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// unlink leaves n1 as a single server without a publication, alone in the file. n2 gets an empty database, and n3
// keeps its tables.
func (l *lab) unlink() {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		for _, p := range l.Mesh.Names() {
			if p != n {
				l.Exec(n, "DROP SUBSCRIPTION "+localpg.SubscriptionName(n, p))
			}
		}
	}
	for _, n := range l.Mesh.Names() {
		l.Exec(n, "DROP PUBLICATION mesh")
	}
	l.Exec("n2", `DROP SCHEMA public, "Odd" CASCADE; CREATE SCHEMA public`)
	first, _, _ := strings.Cut(l.text(), "  - name: n2")
	l.Must(os.WriteFile(l.file, []byte(first+"mode: auto # stays\n"), 0o600))
}

func (l *lab) text() string {
	l.Helper()
	text, err := os.ReadFile(l.file)
	l.Must(err)
	return string(text)
}

// Two calls make a mesh of one server that is written to, however often they are killed. Each refusal on the way
// changes nothing, and names what to do.
func TestAddGrowsASingleServer(t *testing.T) {
	t.Parallel()
	l := newLabAs(t, localpg.Options{Major: 17, Schema: []string{schema}}, " password=hush")
	l.fill()
	l.unlink()
	programs, err := localpg.Find(17)
	l.Must(err)
	add := func(name, server string, more ...string) []string {
		return append([]string{"add", name, "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node(server).Port())}, more...)
	}
	alone := l.text()
	l.fails("points to the database of n1", add("n2", "n1", "--dsn", fmt.Sprint("host=same hostaddr=127.0.0.1 port=", l.Mesh.Node("n1").Port()))...)
	l.fails("no node has that name", add("n2", "n2", "--connection", "n9=host=127.0.0.1")...)
	l.fails("belongs to n1", add("n2", "n2", "--connection", "n2="+l.Mesh.Node("n1").DSN())...)
	l.fails("choose another name", add("n1", "n2")...)
	l.fails("once they are published: public.loose", add("n2", "n2")...)
	l.Exec("n1", `ALTER TABLE loose REPLICA IDENTITY FULL; ALTER TABLE ticket ALTER id SET INCREMENT 1 RESTART 200`)
	l.fails("table Odd.Name is not empty", add("n3", "n3")...)
	l.Exec("n2", `CREATE TABLE other AS SELECT 1`)
	l.fails("table public.other is not empty", add("n2", "n2")...)
	l.Exec("n2", `DROP TABLE other`)
	for _, workers := range []string{"0", "4"} {
		l.Mesh.Node("n2").SetConf("max_logical_replication_workers", workers)
		l.Must(l.Mesh.Node("n2").Restart(t.Context(), localpg.Fast))
		if workers == "0" {
			l.fails("ALTER SYSTEM SET max_logical_replication_workers = 1;", add("n2", "n2")...)
		}
	}
	_, _, say := l.run(t.Context(), "", add("n2", "n2")...)
	advice := regexp.MustCompile(`(?m)^ +on n1: (.*ticket_id_seq.*)$`).FindStringSubmatch(say)
	if advice == nil {
		t.Fatalf("no advice about the sequence: %s", say)
	}
	l.Exec("n1", advice[1])
	_, out, say := l.run(t.Context(), "", add("n2", "n2", "--dry-run")...)
	if strings.Count(out, "CREATE SUBSCRIPTION") != 2 || strings.Count(out, "CREATE PUBLICATION") != 2 || strings.Contains(out, "hush") {
		t.Errorf("dry run:\n%s%s", out, say)
	}
	if l.text() != alone || pgtest.Value[bool](l.Lab, "n1", `SELECT EXISTS (SELECT FROM pg_publication) OR EXISTS (SELECT FROM pg_replication_origin)`) {
		t.Fatal("a refusal or the dry run has changed something")
	}

	l.giveUp(add("n2", "n2"))
	stop1 := l.writes("n1")
	for _, at := range []string{"schema", "copy", "back"} {
		l.killAt(at, add("n2", "n2")...)
	}
	l.fails("n2 is still being added", add("n3", "n3")...)
	var d struct{ Verified, Already bool }
	l.ok(&d, add("n2", "n2")...)
	l.refine()
	stop2 := l.writes("n2")
	l.Exec("n3", `TRUNCATE account, entry, loose, ticket, "Odd"."Name"`)
	l.killAt("public.loose", add("n3", "n3")...)
	l.ok(&d, "add", "n3", "--yes")
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `INSERT INTO ticket (what) SELECT 'new' FROM generate_series(1, 1500)`) // a number twice would stop a link
	}
	l.whole(map[string]int64{"n1": stop1(), "n2": stop2()})
	const published = `SELECT string_agg(p::text, ' ' ORDER BY tablename) FROM pg_publication_tables p`
	if got, want := l.Text("n3", published), l.Text("n1", published); got != want {
		t.Errorf("n3 publishes\n%s\nn1\n%s", got, want)
	}
	for _, n := range []string{"n1", "n3"} {
		if !pgtest.Value[bool](l.Lab, n, `SELECT bool_and(failover) FROM pg_replication_slots`) {
			t.Errorf("a standby of %s would lack a slot", n)
		}
	}
	l.ok(&d, add("n3", "n3")...)
	if !d.Already || strings.Count(l.text(), "name:") != 3 || !strings.HasSuffix(l.text(), "# stays\n") {
		t.Errorf("once more: %+v, with the file\n%s", d, l.text())
	}
	l.Exec("n3", "DROP SUBSCRIPTION healer_app_mesh_n1_n3_m")
	l.fails("n3 is not a new node", "add", "n3", "--yes")
}

// With one writer the new node gets the sequences as they are, and where they are.
func TestAddForOneWriter(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	statistics := map[string]string{"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track": "all"}
	l := newLabAs(t, localpg.Options{Major: 17, Schema: []string{schema}, Conf: statistics}, " password=hush")
	l.unlink()
	l.Exec("n1", "CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset()")
	programs, err := localpg.Find(17)
	l.Must(err, os.WriteFile(l.file, []byte(l.text()+"writers: primary\n"), 0o600))
	l.Exec("n1", `ALTER TABLE loose REPLICA IDENTITY FULL; CREATE SEQUENCE invoice; SELECT setval('invoice', 500);
		CREATE TABLE rank (id serial PRIMARY KEY); INSERT INTO rank SELECT FROM generate_series(1, 3)`)
	l.ok(new(struct{}), "add", "n2", "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node("n2").Port()))
	if l.Text("n2", "SELECT concat(max(setting)) FROM pg_file_settings WHERE name = 'default_transaction_read_only'") != "on" {
		t.Error("the new node takes writes")
	}
	if shown := l.Text("n1", "SELECT concat(max(query)) FROM pg_stat_statements WHERE query ~ 'hu[s]h'"); shown != "" {
		t.Errorf("pg_stat_statements has the password: %s", shown)
	}
	for _, n := range []string{"n1", "n2"} {
		if got := l.Text(n, `SELECT concat_ws(' ', nextval('rank_id_seq'), nextval('rank_id_seq'), nextval('invoice'))`); got != "4 5 501" {
			t.Errorf("%s gives %s", n, got)
		}
	}
}

// giveUp kills the command and drops the unfinished n2, which must leave nothing that holds back WAL.
func (l *lab) giveUp(add []string) {
	l.Helper()
	l.killAt("catch_up", add...)
	l.Must(l.Mesh.Kill(l.Context(), "n2"))
	l.ok(new(droppedDoc), "drop", "n2", "--force", "--yes")
	if left := pgtest.Value[int64](l.Lab, "n1", `SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_replication_origin)`); left > 0 {
		l.Errorf("%d slots and marks are left", left)
	}
	l.Must(l.Mesh.Node("n2").Reinit(), l.Mesh.Node("n2").Start(l.Context()))
}

// refine gives the mesh of n1 and n2 options that a new node has to get too.
func (l *lab) refine() {
	l.Helper()
	for _, n := range []string{"n1", "n2"} {
		l.Exec(n, `ALTER PUBLICATION mesh DROP TABLE ticket; ALTER PUBLICATION mesh ADD TABLE ticket (id, what) WHERE (id > 0)`)
	}
	const alter = "ALTER SUBSCRIPTION healer_app_mesh_n1_n2_m "
	l.Exec("n2", alter+"DISABLE")
	l.Eventually("the slot is free to be altered", func() error { return l.Mesh.Exec(l.Context(), "n2", alter+"SET (failover = true)") })
	l.Exec("n2", alter+"ENABLE")
}
