package clustertest

import (
	"fmt"
	"testing"
	"time"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// keeps waits until a node has two recovery slots and its history slot, and they meet a condition.
func (c *cluster) keeps(node, condition string) {
	c.Helper()
	c.Eventually("the slots of "+node+" are "+condition, func() error {
		if n := pgtest.Value[int64](c.Lab, node, `SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ '_recovery_n._n.$|_history_' AND `+condition); n != 3 {
			return fmt.Errorf("%d are", n)
		}
		return nil
	})
}

// upgrade takes a node through pg_upgrade in a maintenance, and leaves it stopped. n3 is written to meanwhile.
func (c *cluster) upgrade(node string) {
	c.Helper()
	c.maintain("n3", api.MaintenanceRequest{Node: node, For: api.Duration(time.Hour)})
	c.keeps(node, "temporary")
	c.Exec(node, `INSERT INTO entry VALUES ($1, -1)`, node)
	c.CaughtUp()
	c.Must(c.Mesh.Node(node).Stop(c.Context(), localpg.Fast))
	c.Exec("n3", `INSERT INTO entry VALUES ($1, -2)`, node)
	c.Must(c.Mesh.Node(node).Upgrade(c.Context(), 18))
}

// Nodes go through pg_upgrade and are taken back as they are, also one whose maintenance has ended too early. A
// maintenance costs no protection while its server runs.
func TestRollingUpgrade(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Major: 17}, nil)
	c.startAll()
	end := func(node string) { c.maintain("n3", api.MaintenanceRequest{Node: node, End: true}) }

	c.upgrade("n1")
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.Exec("n1", `INSERT INTO entry VALUES ('n1', -3)`)
	end("n1")
	c.ran("rejoin", api.RecoveryVerified, false)
	c.rejoined("n1")

	c.upgrade("n2")
	end("n2")
	c.recovered("n3", "n2", "n1", "n3")
	c.Must(c.Mesh.Node("n2").Start(t.Context()))
	c.Exec("n2", `INSERT INTO entry VALUES ('n2', -3)`)
	c.refused("identity_changed", "n3")
	c.maintain("n3", api.MaintenanceRequest{Node: "n2", For: api.Duration(time.Second)})
	c.rejoined("n2")
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM entry`); got != 6 {
			t.Errorf("%s has %d of 6 rows", n, got)
		}
	}

	c.maintain("n3", api.MaintenanceRequest{Node: "n2", For: api.Duration(time.Hour)})
	c.keeps("n2", "temporary")
	c.lag(20)
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	if last := c.recovered("n3", "n1", "n2", "n3"); last.Transactions != 20 {
		t.Errorf("%d transactions were carried from a node in maintenance, want 20", last.Transactions)
	}
	c.keeps("n2", fmt.Sprintf("temporary AND (slot_name !~ '_n3$' OR confirmed_flush_lsn >= '%s')", c.flushed("n2")))
	end("n2")
	c.keeps("n2", "NOT temporary") // that for the lost n1 could not have been made anew
	c.Must(c.Mesh.Heal())
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.rejoined("n1")
	c.equal("n1", "n2", "n3")
}
