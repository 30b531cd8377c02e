package nodes_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// Healer's role is no superuser. One owner may create in the schema by a grant, and the other no longer may.
func TestAddKeepsOwnersThatDoNotOwnTheSchema(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const roles = `CREATE ROLE guest; CREATE ROLE "Former"; CREATE ROLE app LOGIN IN ROLE guest, "Former"; CREATE SCHEMA "Odd"`
	passfile := filepath.Join(t.TempDir(), "pgpass")
	if err := os.WriteFile(passfile, []byte("*:*:*:healer:h\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := newLabAs(t, localpg.Options{Major: 18, Scram: true, Schema: []string{roles}}, " user=healer passfile="+passfile)
	l.unlink()
	l.Exec("n2", `DROP SCHEMA public; CREATE SCHEMA public AUTHORIZATION pg_database_owner`)
	l.Exec("n1", `DROP SCHEMA "Odd"; CREATE SCHEMA shop AUTHORIZATION app; GRANT ALL ON SCHEMA shop TO guest, "Former";
		SET ROLE app; CREATE TABLE shop.a (id int PRIMARY KEY); CREATE TABLE shop.b (id int PRIMARY KEY);
		SET ROLE guest; CREATE TABLE shop.visit (id int PRIMARY KEY, n int); CREATE STATISTICS shop.pairs ON id, n FROM shop.visit;
		SET ROLE "Former"; CREATE TABLE shop.past (id int PRIMARY KEY, n int); CREATE STATISTICS shop.old_pairs ON id, n FROM shop.past;
		RESET ROLE; REVOKE CREATE ON SCHEMA shop FROM "Former"`)
	for _, n := range []string{"n1", "n2"} {
		l.Exec(n, grants.Script("healer")+`ALTER ROLE healer PASSWORD 'h'; GRANT app, pg_create_subscription TO healer; ALTER DATABASE app OWNER TO app`)
	}
	programs, err := localpg.Find(18)
	l.Must(err)
	l.ok(new(struct{}), "add", "n2", "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node("n2").Port()))

	const owners = `SELECT concat_ws(' ', (SELECT string_agg(tableowner, ' ' ORDER BY tablename) FROM pg_tables WHERE schemaname = 'shop'),
		(SELECT string_agg(stxowner::regrole::text, ' ' ORDER BY stxname) FROM pg_statistic_ext),
		has_schema_privilege('guest', 'shop', 'CREATE'), has_schema_privilege('Former', 'shop', 'CREATE'))`
	if got, want := l.Text("n2", owners), `app app Former guest "Former" guest t f`; got != want {
		t.Errorf("n2 has %s, want %s", got, want)
	}
}
