package nodes_test

import (
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

// Where the connection strings are hidden a rebuild has to be given them, and keeps all else of the subscriptions.
func TestRebuildWithoutSubconninfo(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOfRole(t, 18)
	before := l.Text("n1", subscriptionsSQL) + l.Text("n2", subscriptionsSQL)
	rebuild := []string{"rebuild", "n1", "--wipe", "--yes", "--force"}
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `GRANT pg_create_subscription TO healer; REVOKE SELECT (subconninfo) ON pg_subscription FROM healer`)
	}
	l.Exec("n2", `ALTER ROLE app SET work_mem = '7MB'`)
	l.fails("--connection NODE=CONNINFO", rebuild...)
	for _, n := range l.Mesh.Nodes() {
		rebuild = append(rebuild, "--connection", n.Name()+"="+n.DSN()+" user=repl password=r")
	}
	l.ok(new(rebuiltDoc), rebuild...)
	if after := l.Text("n1", subscriptionsSQL) + l.Text("n2", subscriptionsSQL); after != before {
		t.Errorf("subscriptions were\n%s\nand are\n%s", before, after)
	}
	if got := l.Text("n1", `SELECT concat(useconfig) FROM pg_user WHERE usename = 'app'`); got != "{work_mem=7MB}" {
		t.Errorf("the settings of app: %q", got)
	}
}
