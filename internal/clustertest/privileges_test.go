package clustertest

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// leastPrivileged is a cluster whose agents log in with a role that has only what `healer grants` prints, and whose
// tables and subscriptions belong to an ordinary role.
func leastPrivileged(t *testing.T, major int) *cluster {
	t.Helper()
	const role = `the "healer"`
	c := newCluster(t, localpg.Options{Major: major, Scram: true, Schema: []string{
		`CREATE ROLE owner LOGIN; CREATE ROLE repl LOGIN REPLICATION PASSWORD 'r'; GRANT CREATE ON DATABASE app TO owner; GRANT USAGE ON SCHEMA public TO owner; GRANT USAGE ON SEQUENCE received TO owner;
		 ALTER TABLE account OWNER TO owner; ALTER TABLE entry OWNER TO owner`,
	}}, func(s *localpg.Server) string { return s.DSN() + ` user='the "healer"' password=h` })
	for _, n := range c.Mesh.Names() {
		for _, p := range c.Mesh.Names() {
			if p != n {
				sub := localpg.SubscriptionName(n, p)
				conn := c.Text(n, `SELECT subconninfo FROM pg_subscription WHERE subname = $1`, sub)
				c.Exec(n, `ALTER SUBSCRIPTION `+sub+` CONNECTION '`+strings.ReplaceAll(conn, "'", "''")+` user=repl password=r'`)
				c.Exec(n, `ALTER SUBSCRIPTION `+sub+` OWNER TO owner`)
			}
		}
		for range 2 { // it may be run again
			c.script(n, grants.Script(role))
		}
		c.Exec(n, `ALTER ROLE "the ""healer""" PASSWORD 'h'`)
		if got := pgtest.Value[int64](c.Lab, n, `SELECT (SELECT count(*) FROM pg_roles WHERE rolsuper AND rolname = 'the "healer"') + (SELECT count(*)
			FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.roleid JOIN pg_roles h ON h.oid = m.member
			WHERE h.rolname = 'the "healer"' AND r.rolsuper)`); got != 0 {
			t.Errorf("%s: the role has more than it was to get", n)
		}
	}
	return c
}

// A role without superuser, with only what `healer grants` prints, heals a mesh that belongs to
// another such role: it fences, carries the gap, repairs rows, and takes the node back. It also
// compares and repairs whole tables.
func TestLeastPrivilegedRoleHeals(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := leastPrivileged(t, 0)
	c.startAll()
	c.lag(200)
	// The laggard skips what the source changes, so it has to be repaired.
	c.Exec("n2", `UPDATE account SET note = 'n2' WHERE id = 10001`)
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	last := c.recovered("n3", "n1", "n2", "n3")
	if last.Source != "n2" || last.Transactions != 200 {
		t.Errorf("carried %d transactions from %s: want 200 from n2", last.Transactions, last.Source)
	}
	c.equal("n2", "n3")
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")

	c.script("n3", `SELECT pg_replication_origin_create('elsewhere'); SELECT pg_replication_origin_session_setup('elsewhere');
		UPDATE account SET note = 'n3 alone' WHERE id = 10002; SELECT pg_replication_origin_session_reset()`)
	if code, said := c.command("verify"); code != 1 {
		t.Errorf("verify ended with %d:\n%s", code, said)
	}
	if code, said := c.command("verify", "--repair"); code != 0 {
		t.Errorf("verify --repair ended with %d:\n%s", code, said)
	}
	c.equal("n1", "n2", "n3")
}

// script runs several statements as the superuser.
func (c *cluster) script(node, sql string) {
	c.Helper()
	conn, err := pgx.Connect(context.Background(), c.Mesh.Node(node).DSN())
	if err != nil {
		c.Fatal(err)
	}
	defer conn.Close(context.Background()) //nolint:errcheck // nothing is left to do on it
	if err := conn.PgConn().Exec(context.Background(), sql).Close(); err != nil {
		c.Fatalf("%s: %v\n%s", node, err, sql)
	}
}
