package clustertest

import (
	"context"
	"fmt"
	"testing"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Agents run for the first time while n1 is down. Nobody is fenced off from a node that no agent
// has seen, and replication continues when n1 is back.
func TestFirstStartWhileANodeIsDown(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	ctx := context.Background()
	c.Exec("n1", `INSERT INTO account VALUES (1, 'n1', 1, 'before')`)
	for _, n := range []string{"n2", "n3"} { // no agent remembers its provider
		c.Exec(n, fmt.Sprintf(`ALTER SUBSCRIPTION %s CONNECTION '%s'`, localpg.SubscriptionName(n, "n1"), c.Mesh.Node("n1").DSN()))
	}
	if err := c.Mesh.Kill(ctx, "n1"); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	c.Eventually("every agent names what stands in the way", func() error {
		for _, n := range c.Mesh.Names() {
			s, err := c.status(n)
			if err != nil {
				return err
			}
			if len(s.Refusals) != 1 || s.Refusals[0].Reason != "never_seen" || s.State == api.Healthy {
				return fmt.Errorf("%s is %s: %+v", n, s.State, s.Refusals)
			}
		}
		return nil
	})
	for _, n := range []string{"n2", "n3"} {
		if marks := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:%' AND roname !~ ':history:'`); marks != 0 {
			t.Errorf("%s has %d marks", n, marks)
		}
	}
	if err := c.Mesh.Node("n1").Start(ctx); err != nil {
		t.Fatal(err)
	}
	c.Exec("n1", `INSERT INTO account VALUES (2, 'n1', 1, 'after')`)
	c.rejoined("n1")
	c.CaughtUp()
	c.equal("n1", "n2", "n3")
	if got := pgtest.Value[int64](c.Lab, "n2", `SELECT count(*) FROM account`); got != 2 {
		t.Errorf("n2 has %d of 2 rows of n1", got)
	}
}
