package nodes_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// One dry run names all that is in the way of a role that is no superuser. When that is mended the node is added, with the settings.
func TestAddListsAllObstacles(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	passfile := filepath.Join(t.TempDir(), "pgpass")
	if err := os.WriteFile(passfile, []byte("*:*:*:healer:h\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := newLabAs(t, localpg.Options{Major: 18, Scram: true, Schema: []string{`CREATE ROLE app LOGIN; CREATE SCHEMA "Odd"`}}, " user=healer passfile="+passfile)
	l.unlink()
	l.Exec("n1", `DROP SCHEMA "Odd"; CREATE ROLE reader; CREATE EXTENSION pg_stat_statements;
		CREATE SCHEMA "Sh,op" AUTHORIZATION app; SET ROLE app; CREATE TABLE "Sh,op".orders (id int PRIMARY KEY); CREATE TABLE "Sh,op".log (what text);
		INSERT INTO "Sh,op".orders VALUES (1); GRANT SELECT ON "Sh,op".orders TO reader; RESET ROLE;
		ALTER DATABASE app SET timezone = 'Asia/Tokyo'; ALTER ROLE app IN DATABASE app SET search_path = "Sh,op", "$user", public;
		ALTER ROLE app SET statement_timeout = '5min'; ALTER DATABASE app SET shop.secret = 'hush=hush'`)
	l.Exec("n2", `DROP SCHEMA public; CREATE SCHEMA public AUTHORIZATION pg_database_owner; ALTER ROLE app SET statement_timeout = '1s'`)
	for _, n := range []string{"n1", "n2"} {
		l.Exec(n, grants.Script("healer")+`ALTER ROLE healer PASSWORD 'h'`)
	}
	l.Exec("n2", `REVOKE pg_read_all_stats FROM healer`)
	programs, err := localpg.Find(18)
	l.Must(err)
	add := []string{"add", "n2", "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node("n2").Port())}

	code, _, say := l.run(t.Context(), "", append(add, "--dry-run")...)
	for _, named := range []string{
		"are published: Sh,op.log", `on n2: GRANT pg_read_all_stats TO "healer"`, `GRANT CREATE ON DATABASE "app" TO "app"`,
		"on n1: GRANT pg_create_subscription", `GRANT "app" TO "healer"`, "CREATE EXTENSION IF NOT EXISTS pg_stat_statements",
		`ALTER DATABASE "app" SET "TimeZone" TO 'Asia/Tokyo'`, `SET "shop.secret" TO ...`,
	} {
		if code != 1 || !strings.Contains(say, named) {
			t.Errorf("exit code %d, and %q is not named", code, named)
		}
	}
	if strings.Contains(say, "hush") || t.Failed() {
		t.Error(say)
	}

	l.Exec("n1", `ALTER TABLE "Sh,op".log REPLICA IDENTITY FULL`)
	l.Exec("n2", `CREATE ROLE reader; CREATE EXTENSION pg_stat_statements; GRANT app, pg_read_all_stats TO healer; ALTER DATABASE app SET shop.secret = 'hush=hush'`)
	for _, n := range []string{"n1", "n2"} {
		l.Exec(n, `GRANT pg_create_subscription TO healer; ALTER DATABASE app OWNER TO app`)
	}
	l.ok(new(struct{}), add...)
	const settings = `SELECT string_agg(concat(setrole::regrole, setdatabase = 0, s), ' ' ORDER BY s) FROM pg_db_role_setting, unnest(setconfig) s`
	if got, want := l.Text("n2", settings), l.Text("n1", settings); got != want {
		t.Errorf("n2 has %s\nn1 has %s", got, want)
	}
}
