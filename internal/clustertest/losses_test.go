package clustertest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// refusedFor waits until all agents show a refusal about the node for that reason, with a remedy.
func (c *cluster) refusedFor(node, reason string) {
	c.Helper()
	c.Eventually(fmt.Sprintf("%s is refused: %s", node, reason), func() error {
		for _, n := range c.cfg.Nodes {
			s, err := c.status(n.Name)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(s.Refusals, func(r api.Refusal) bool {
				return r.Subject == node && r.Reason == reason && r.Why != "" && r.Remedy != ""
			}) {
				return fmt.Errorf("the agent of %s shows %+v", n.Name, s.Refusals)
			}
		}
		return nil
	})
}

// A returned node whose slot for a survivor is gone stays fenced off. If an operator makes the slot
// again it is still refused, because everything that the survivor had not received would be skipped
// silently.
func TestSlotMadeAgainIsFound(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	c.lag(20)
	c.Mesh.Link("n1", "n2").Cut()
	c.Exec("n1", `INSERT INTO account VALUES (60001, 'n1', 1, 'unsent')`)
	ctx := context.Background()
	if err := c.Mesh.Kill(ctx, "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n3", "n1", "n2", "n3")
	slot := localpg.SubscriptionName("n2", "n1")
	if err := os.RemoveAll(filepath.Join(c.Mesh.Node("n1").DataDir(), "pg_replslot", slot)); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(ctx); err != nil {
		t.Fatal(err)
	}
	c.refusedFor("n1", "rejoin_slot_missing")
	c.Exec("n1", `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, slot)
	c.refusedFor("n1", "slot_recreated")
	for _, n := range []string{"n2", "n3"} {
		if c.reads(n, "n1") {
			t.Errorf("%s reads from n1 again", n)
		}
	}
}

// Two of five nodes are lost at once, and have sent more to some survivors than to others. Each
// gets a plan, one at a time, and both come back. One had changed rows of the other, and the only
// survivor that received this has skipped it, because it lacked the rows. No log has these changes
// any more, so all rows are compared with that node when it is back.
func TestTwoNodesLostAtOnce(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Nodes: 5}, nil)
	c.startAll()
	ctx := context.Background()
	for from, to := range map[string]string{"n1": "n5", "n2": "n4"} {
		c.Mesh.Link(from, to).Cut()
	}
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', 1 FROM generate_series(1, 4) i`)
	for i := range 30 {
		c.Exec("n1", `INSERT INTO entry VALUES ('n1', $1, '{}')`, i)
		c.Exec("n2", `INSERT INTO entry VALUES ('n2', $1, '{}')`, i)
	}
	c.CaughtUp("n1", "n2", "n3")
	has := func(node, author string, want int64) {
		c.Helper()
		c.Eventually(node+" has what "+author+" sent", func() error {
			if got := pgtest.Value[int64](c.Lab, node, `SELECT count(*) FROM entry WHERE region = $1`, author); got != want {
				return fmt.Errorf("%d of %d", got, want)
			}
			return nil
		})
	}
	has("n4", "n1", 30)
	c.Mesh.Link("n2", "n3").Cut()
	c.Exec("n2", `DELETE FROM account WHERE id = 1`)
	c.Exec("n2", `WITH gone AS (DELETE FROM account WHERE id = 2) INSERT INTO entry VALUES ('n2', 30, '{}')`)
	accounts := "3 4"
	if c.Mesh.Engine() == localpg.Spock {
		c.Exec("n2", `CHECKPOINT`) // else Spock repeats what n1 sent, and n2 has its deleted rows again
	} else { // Spock's workers stop at an UPDATE of a row that they lack
		c.Exec("n2", `UPDATE account SET note = 'n2' WHERE id = 3`)
		accounts = "3n2 4"
	}
	c.Exec("n2", `INSERT INTO entry VALUES ('n2', 31, '{}')`)
	has("n5", "n2", 32)
	for _, lost := range []string{"n1", "n2"} {
		if err := c.Mesh.Kill(ctx, lost); err != nil {
			t.Fatal(err)
		}
	}
	c.Eventually("both are healed", func() error {
		for _, n := range []string{"n3", "n4", "n5"} {
			if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM entry`); got != 62 {
				return fmt.Errorf("%s has %d of 62 entries", n, got)
			}
			if left := pgtest.Value[int64](c.Lab, n, `SELECT (SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'healer%' AND slot_name !~ '_history_')
				+ (SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%')`); left != 0 {
				return fmt.Errorf("%d clones and gap marks on %s", left, n)
			}
		}
		s, err := c.status("n3")
		switch {
		case err != nil:
			return err
		case s.Current != nil || s.Last == nil || s.Last.State != api.RecoveryVerified:
			return fmt.Errorf("current %+v, last %+v, refusals %+v", s.Current, s.Last, s.Refusals)
		}
		return nil
	})
	c.equal("n3", "n4", "n5")
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	for _, lost := range []string{"n1", "n2"} {
		if err := c.Mesh.Node(lost).Start(ctx); err != nil {
			t.Fatal(err)
		}
	}
	c.rejoined("n1")
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		if left := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:owed:%'`); left != 0 {
			t.Errorf("all agents are healthy, but %d comparisons are pending on %s", left, n)
		}
	}
	c.equal("n1", "n2", "n3", "n4", "n5")
	if got := c.Text("n5", `SELECT string_agg(id || coalesce(note, ''), ' ' ORDER BY id) FROM account`); got != accounts {
		t.Errorf("the accounts are %s, want %s: n2 had deleted the first two", got, accounts)
	}
}
