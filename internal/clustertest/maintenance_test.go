package clustertest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// A node in maintenance may be stopped without being judged lost. All agents learn this from one,
// also across restarts, until an operator ends it.
func TestMaintenanceSuspendsVerdicts(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	c.lag(20)
	answer := c.maintain("n2", api.MaintenanceRequest{Node: "n1", For: api.Duration(time.Hour), By: "ops", Reason: "new disk"})
	if answer.Agent != "n2" || answer.Entry.By != "ops" {
		t.Errorf("answer %+v", answer)
	}
	c.Eventually("all agents hold it", func() error { return c.everywhere(1) })
	if err := c.stop("n3"); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(filepath.Join(c.dirs["n3"], "control.json")); err != nil || !strings.Contains(string(b), "new disk") {
		t.Errorf("a stopped agent has kept %q, %v", b, err)
	}
	c.start("n3")
	c.Eventually("n3 is back and holds it", func() error { return c.everywhere(1) })

	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.Eventually("every agent would judge n1 and does not", func() error {
		for _, agent := range c.Mesh.Names() {
			n, err := c.sees(agent, "n1")
			if err != nil {
				return err
			}
			if n.Life != api.LifeSuspected || !strings.Contains(n.Reason, "will not be declared failed until") {
				return fmt.Errorf("%s: n1 is %s: %s", agent, n.Life, n.Reason)
			}
		}
		return nil
	})
	for _, n := range []string{"n2", "n3"} {
		if !c.reads(n, "n1") {
			t.Errorf("%s was fenced off", n)
		}
	}

	// The maintenance is ended through another agent, and then n1 is lost.
	c.maintain("n3", api.MaintenanceRequest{Node: "n1", End: true})
	if last := c.recovered("n3", "n1", "n2", "n3"); last.Transactions != 20 {
		t.Errorf("carried %d transactions, want 20", last.Transactions)
	}
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	c.equal("n1", "n2", "n3")

	_, err := api.PostMaintenance(t.Context(), http.DefaultClient, c.api("n1"), apiToken, api.MaintenanceRequest{Node: "n9", For: api.Duration(time.Hour)})
	var f *topology.Fault
	if !errors.As(err, &f) || f.Code != "node_unknown" {
		t.Errorf("error %v", err)
	}
}

// maintain sends the request to an agent.
func (c *cluster) maintain(agent string, r api.MaintenanceRequest) api.Controlled {
	c.Helper()
	got, err := api.PostMaintenance(context.Background(), http.DefaultClient, c.api(agent), apiToken, r)
	if err != nil {
		c.Fatal(err)
	}
	return got
}

// everywhere is an error unless every agent has so many orders.
func (c *cluster) everywhere(count int) error {
	for _, agent := range c.Mesh.Names() {
		s, err := c.status(agent)
		if err != nil {
			return err
		}
		if len(s.Control) != count {
			return fmt.Errorf("%s holds %+v", agent, s.Control)
		}
	}
	return nil
}
