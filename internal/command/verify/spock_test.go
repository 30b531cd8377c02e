package verify_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"healer/internal/command/cli"
	"healer/internal/command/verify"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestVerifyOfSpock compares whole tables of a mesh of Spock, and repairs a row that one node
// lacks. It runs where HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestVerifyOfSpock(t *testing.T) {
	t.Parallel()
	mesh := pgtest.Mesh(t, localpg.Options{Engine: localpg.Spock, Schema: []string{`create table big (id int primary key, v text)`}})
	file := agenttest.Unattended(t, mesh).Path()
	exec := func(node, sql string) {
		t.Helper()
		if err := mesh.Exec(t.Context(), node, sql); err != nil {
			t.Fatal(err)
		}
	}
	healer := func(code int, want string, args ...string) {
		t.Helper()
		var out bytes.Buffer
		check := func(string) (string, error) { return "", nil }
		got := cli.App{
			Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out, CheckDSN: check, Commands: []*cobra.Command{verify.Command(check)},
		}.Run(t.Context(), append([]string{"verify", "--config", file}, args...))
		if got != code || !strings.Contains(out.String(), want) {
			t.Errorf("verify %v: exit code %d, want %d and %q in\n%s", args, got, code, want, &out)
		}
	}
	exec("n1", `insert into big select i, 'v' || i from generate_series(1, 3000) i`)
	if err := mesh.WaitCaughtUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	healer(0, "EQUAL")
	// With an origin, so that the mesh does not forward it.
	exec("n2", `select pg_replication_origin_create('test'); select pg_replication_origin_session_setup('test');
		delete from big where id = 17`)
	healer(1, "id=17")
	healer(0, "", "--repair")
	healer(0, "EQUAL")

	exec("n1", `select spock.repset_remove_table('default', 'big')`)
	exec("n1", `insert into big values (0, 'n1 alone')`)
	const remedy = `SELECT spock.repset_add_table('default', '"public"."big"')`
	healer(3, remedy)
	exec("n1", remedy)
	healer(1, "id=0")
}
