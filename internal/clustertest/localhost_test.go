package clustertest

import (
	"context"
	"fmt"
	"strconv"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/conninfo"
)

// TestLostNodeThatOthersReachByLocalhost: the connection strings to n1 lead to another node from
// any other host. Once n1 is lost, n3 gets what it lacks.
func TestLostNodeThatOthersReachByLocalhost(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	for reader, by := range map[string]struct{ host, hostaddr, other string }{
		"n3": {"localhost", "", "n2"},
		"n2": {"n3.invalid", "127.0.0.1", "n3"},
	} {
		name := localpg.SubscriptionName(reader, "n1")
		port := pgtest.Astray(t, c.Mesh.Link("n1", reader).Addr(), c.Mesh.Node(by.other).Addr())
		info, err := conninfo.Parse(c.Text(reader, `SELECT subconninfo FROM pg_subscription WHERE subname = $1`, name))
		if err != nil {
			t.Fatal(err)
		}
		info = info.With("host", by.host).With("hostaddr", by.hostaddr).With("port", strconv.Itoa(port))
		c.Exec(reader, fmt.Sprintf(`ALTER SUBSCRIPTION %s CONNECTION '%s'`, name, info))
	}
	if err := c.Mesh.WaitStreaming(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.startAll()
	c.lag(20)
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	last := c.recovered("n2", "n1", "n2", "n3")
	if last.Source != "n2" || last.Transactions != 20 {
		t.Errorf("carried %d transactions from %s: want 20 from n2", last.Transactions, last.Source)
	}
	c.equal("n2", "n3")
}
