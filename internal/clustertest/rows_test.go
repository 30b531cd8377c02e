package clustertest

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// With recovery.fallback: rows the agents carry a gap as rows if no slot has it any more. They
// report that, and take the lost node back as usual.
func TestRowsInPlaceOfTransactions(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Recovery.Fallback = config.CarryRows
	c.startAll()
	c.lag(50)
	ctx := context.Background()
	slot := topology.RecoverySlotName("app", "n2", "n3")
	c.Eventually("the recovery slot is gone", func() error { // the keeper may be using it
		return c.Mesh.Exec(ctx, "n2", `SELECT pg_drop_replication_slot($1)`, slot)
	})
	if err := c.Mesh.Kill(ctx, "n1"); err != nil {
		t.Fatal(err)
	}
	last := c.recovered("n2", "n1", "n2", "n3")
	c.equal("n2", "n3")
	runs, err := api.FetchRecoveries(ctx, http.DefaultClient, c.api("n2"), last.ID)
	if err != nil {
		t.Fatal(err)
	}
	said := ""
	for _, r := range runs.Runs {
		for _, s := range r.Steps {
			if s.Kind == "rows" && s.State == "done" {
				said = s.Evidence
			}
		}
	}
	if !strings.HasPrefix(said, "ROWS, NOT TRANSACTIONS, copied from n2 to n3") {
		t.Errorf("the report has %q", said)
	}

	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(ctx); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	c.Exec("n1", `INSERT INTO entry VALUES ('n1', 99999, '{}')`)
	c.CaughtUp()
	c.equal("n1", "n2", "n3")
}
