package recovery_test

import (
	"os"
	"regexp"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

const recoverN1 = "recovery run --failed n1 --yes"

// script runs SQL in a new session on each of the nodes.
func (l *lab) script(sql string, nodes ...string) {
	l.Helper()
	for _, n := range nodes {
		conn, err := l.Mesh.Node(n).Connect(l.Context())
		l.Must(err)
		l.Must(conn.PgConn().Exec(l.Context(), sql).Close())
		l.Must(conn.Close(l.Context()))
	}
}

// lose runs transactions on n1 that only n2 receives, and kills n1.
func (l *lab) lose(transactions ...string) {
	l.Helper()
	l.Must(l.Mesh.Follow(l.Context(), "n3", "n1", false))
	for _, sql := range transactions {
		l.script(sql, "n1")
	}
	l.CaughtUp("n1", "n2")
	l.Must(l.Mesh.Kill(l.Context(), "n1"))
	l.Must(l.Mesh.Follow(l.Context(), "n3", "n1", true))
}

func (l *lab) wantRows(table, want string) {
	l.Helper()
	for _, n := range []string{"n2", "n3"} {
		if got := l.Text(n, `SELECT coalesce(string_agg(t::text, ' ' ORDER BY t::text), '') FROM `+table+` t`); got != want {
			l.Errorf("%s has %q in %s, want %q", n, got, table, want)
		}
	}
}

// paste runs on n3 what the pattern finds in a remedy.
func (l *lab) paste(pattern, said string) {
	l.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(said)
	if found == nil {
		l.Fatalf("no remedy in\n%s", said)
	}
	l.script(found[1], "n3")
}

// Each remedy for a migration works. A table that was published just before the gap is no obstacle.
func TestRemediesOfMigrations(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabWith(t, localpg.Options{Tables: []string{"kv", "gone"}, Schema: []string{
		`CREATE TABLE kv (k int PRIMARY KEY, v text); CREATE TABLE gone (k int PRIMARY KEY); CREATE TABLE late (k int PRIMARY KEY)`,
	}})
	l.script(`ALTER PUBLICATION `+localpg.Publication+` ADD TABLE late`, "n1", "n2", "n3")
	for _, n := range []string{"n2", "n3"} {
		l.script(`ALTER SUBSCRIPTION `+localpg.SubscriptionName(n, "n1")+` REFRESH PUBLICATION WITH (copy_data = false)`, n)
	}
	const again = `ALTER TABLE kv DROP v, ADD v text`
	l.script(again, "n3")
	l.lose(`INSERT INTO kv VALUES (1, 'a'); INSERT INTO gone VALUES (1), (2); INSERT INTO late VALUES (1)`)
	l.script(again+`; DROP TABLE gone`, "n2")
	l.healer(1, recoverN1, "schema_mismatch", "n2 has no table public.gone", "finish it on both")
	l.script(`DROP TABLE gone`, "n3")
	l.paste(`confirm that to Healer, on n3: (.*'\))`, l.healer(1, recoverN1, "public.kv", `the name "v"`))
	l.healer(0, recoverN1, ": verified after", "2 of public.gone")
	l.wantRows("kv", "(1,)")
	l.wantRows("late", "(1)")
}

// A table whose key was replaced is carried as rows.
func TestRowsAfterAMigration(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabWith(t, localpg.Options{Tables: []string{"kv"}, Schema: []string{`CREATE TABLE kv (k int PRIMARY KEY, u int)`}})
	l.lose(`INSERT INTO kv VALUES (1, 7)`)
	l.script(`ALTER TABLE kv DROP k, ADD PRIMARY KEY (u)`, "n2", "n3")
	l.healer(1, recoverN1, "public.kv", `column "k"`, "--failed n1 --rows")
	l.healer(0, recoverN1+" --rows", ": verified after")
	l.wantRows("kv", "(7)")
}

// A table that was published within the gap needs rows, and a dry run refuses them where the run does.
func TestDryRunRefusesRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabWith(t, localpg.Options{Tables: []string{"kv"}, Schema: []string{`CREATE TABLE kv (k int PRIMARY KEY)`}})
	const alter = `ALTER PUBLICATION ` + localpg.Publication
	l.script(alter+` DROP TABLE kv`, "n2")
	l.lose(`INSERT INTO kv VALUES (1)`)
	l.script(alter+` ADD TABLE kv`, "n2")
	l.healer(1, recoverN1+" --dry-run", "publication_younger")
	l.script(alter+` SET TABLE kv WHERE (k > 5)`, "n3")
	for _, flags := range []string{" --rows --dry-run", " --rows"} {
		l.healer(1, recoverN1+flags, "not fully replicated between n3 and n2: public.kv")
	}
}

// Keys and values keep their bytes when they are replayed, and when whole tables are compared and repaired.
func TestEncodings(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, c := range []struct{ encoding, flags string }{{"SQL_ASCII", ""}, {"SQL_ASCII", " --rows"}, {"EUC_JP", ""}} {
		t.Run(c.encoding+c.flags, func(t *testing.T) {
			t.Parallel()
			l := newLabWith(t, localpg.Options{Encoding: c.encoding, Schema: []string{`CREATE TABLE "表" (k text PRIMARY KEY, v text, a text[])`}})
			l.lose(`INSERT INTO "表" SELECT x, x, ARRAY[x] FROM convert_from('\xa4a2', getdatabaseencoding()) x`)
			l.script(`UPDATE "表" SET v = v || v`, "n2")
			l.CaughtUp("n2", "n3")
			if slot := topology.RecoverySlotName("app", "n2", "n3"); c.flags != "" {
				l.healer(0, "slots drop --node n2 --slot "+slot+" --yes "+slot)
			}
			l.healer(0, recoverN1+c.flags, ": verified after")
			l.wantRows(`(SELECT encode(convert_to(k || v || a[1], getdatabaseencoding()), 'hex') FROM "表")`, "(a4a2a4a2a4a2a4a2)")
		})
	}
}

// Spock replicates the migrations, so the laggard has each only when the replay has reached it. It runs
// where HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestSpockMigrations(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, localpg.Options{Engine: localpg.Spock, Conf: map[string]string{"spock.include_ddl_repset": "on"}, Schema: []string{
		`CREATE TABLE kv (k int PRIMARY KEY, a text, b text, c text); CREATE TABLE gone (k int PRIMARY KEY)`,
	}})
	l.script(`INSERT INTO kv SELECT generate_series(1, 5)`, "n1")
	l.Must(l.Mesh.WaitCaughtUp(t.Context()))
	l.script(`CREATE TABLE late (k int PRIMARY KEY); SELECT spock.repset_add_table('default', 'late')`, "n1", "n2", "n3")
	const ddl = `SET spock.enable_ddl_replication = on; `
	l.lose(`UPDATE kv SET a = 'a', b = 'b', c = 'c' WHERE k = 1; INSERT INTO gone VALUES (1)`,
		ddl+`ALTER TABLE kv DROP c`, `UPDATE kv SET a = 'a' WHERE k = 2`,
		ddl+`ALTER TABLE kv RENAME a TO x`, `UPDATE kv SET x = 'x' WHERE k = 3`,
		ddl+`ALTER TABLE kv RENAME b TO a`, ddl+`ALTER TABLE kv RENAME x TO b`,
		ddl+`DROP TABLE gone CASCADE`,
		ddl+`UPDATE kv SET a = 'y', k = 40 WHERE k = 4; ALTER TABLE kv RENAME TO kx; ALTER TABLE kx RENAME TO kw;
			ALTER TABLE kw ADD d text; UPDATE kw SET d = 'd' WHERE k = 5`)
	for range 5 {
		l.paste(`on n3: (SET .*); and run`, l.healer(1, recoverN1))
	}
	file, err := os.ReadFile(l.file)
	l.Must(err)
	l.Must(os.WriteFile(l.file, append(file, "recovery: {ddl: apply}\n"...), 0o600))
	l.healer(0, recoverN1, ": verified after", " 0 repaired")
	l.wantRows("kw", "(1,a,b,) (2,a,,) (3,x,,) (40,,y,) (5,,,d)")
}

func TestRowsThatAFilterKeepsOnTheirNodeStayThere(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabWith(t, localpg.Options{
		Schema: []string{"CREATE TABLE kv (k int PRIMARY KEY)"}, Tables: []string{"kv WHERE (k > 0)"},
	})
	l.publish()
	l.lose("TRUNCATE kv", "INSERT INTO kv VALUES (1)") // all rows are compared after a TRUNCATE
	l.script("INSERT INTO kv VALUES (-2)", "n2")
	l.script("INSERT INTO kv VALUES (-3)", "n3")
	l.healer(0, recoverN1, ": verified after")
	for node, want := range map[string]string{"n2": "-2 1", "n3": "-3 1"} {
		if got := l.Text(node, "SELECT string_agg(k::text, ' ' ORDER BY k) FROM kv"); got != want {
			t.Errorf("%s has the rows %s, want %s", node, got, want)
		}
	}
}
