package clustertest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// A postmaster is killed and started again at once, which takes crash recovery. The node is
// reported as failed and as returned. The recovery that is running then ends cleanly, and every
// transaction is there once.
func TestRestartInTheMiddleOfTheRecovery(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	c.lag(1500)
	n1 := c.Mesh.Node("n1")
	if err := n1.KillPostmaster(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.Eventually("the recovery has begun", func() error {
		if fences := pgtest.Value[int64](c.Lab, "n3", `SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:fence:%'`); fences == 0 {
			return fmt.Errorf("n3 is not fenced off yet")
		}
		return nil
	})
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := n1.Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	c.Exec("n1", `INSERT INTO account VALUES (50001, 'n1', 1, 'after')`)
	c.CaughtUp()
	c.equal("n1", "n2", "n3")
	for _, n := range c.Mesh.Names() {
		if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM entry`); got != 1500 {
			t.Errorf("%s has %d of 1500 entries", n, got)
		}
	}
	for _, agent := range c.Mesh.Names() {
		log := c.said(agent)
		failed, returned := strings.Index(log, "node=n1 life=failed"), strings.Index(log, "node=n1 life=returning")
		if failed < 0 || returned < failed {
			t.Errorf("%s did not see n1 fail and return (%d, %d)", agent, failed, returned)
		}
		if strings.Contains(log, "node=n2 life=failed") || strings.Contains(log, "node=n3 life=failed") {
			t.Errorf("%s judged a survivor lost", agent)
		}
	}

	// Killed and started again before any agent could react.
	if err := n1.KillPostmaster(context.Background()); err != nil {
		t.Fatal(err)
	}
	if err := n1.Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.Exec("n1", `INSERT INTO account VALUES (50002, 'n1', 1, 'again')`)
	c.Eventually("the row reaches the others", func() error {
		for _, n := range c.Mesh.Names() {
			if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM account WHERE id = 50002`); got != 1 {
				return fmt.Errorf("%s has it %d times", n, got)
			}
		}
		return nil
	})
	c.rejoined("n1")
	c.equal("n1", "n2", "n3")
}
