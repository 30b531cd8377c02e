package clustertest

import (
	"fmt"
	"path/filepath"
	"testing"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Agents take a promoted standby of a mesh of Spock back by themselves, while others write.
func TestSpockFailover(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.cfg.Recovery.Readmit = config.ReadmitByAgents
	ctx, n1, late := t.Context(), c.Mesh.Node("n1"), filepath.Join(t.TempDir(), "late")
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(80001, 80100) i`)
	c.CaughtUp()
	c.Must(n1.Stop(ctx, localpg.Fast), n1.SaveData(late), n1.Start(ctx), c.Mesh.WaitStreaming(ctx))
	c.startAll()
	stop := c.write("n2")
	c.fork(late)
	c.rejoined("n1")
	c.bothHistories(stop())
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `INSERT INTO account VALUES (90000 + right($1, 1)::int, $1, 1)`, n)
	}
	c.CaughtUp()
	if got := pgtest.Value[int64](c.Lab, "n1", `SELECT count(*) FROM account WHERE id > 90000`); got != 3 {
		t.Errorf("n1 has %d of 3 rows that were written since", got)
	}
	c.Eventually("all are healthy", func() error {
		for _, n := range c.Mesh.Names() {
			if s, err := c.status(n); err != nil || s.State != "healthy" {
				return fmt.Errorf("%s is %s %v: %w", n, s.State, s.Reasons, err)
			}
		}
		return nil
	})
}
