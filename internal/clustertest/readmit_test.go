package clustertest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// withStandby gives n1 a standby, which may keep copies of the slots that others read from. It stays up.
func (c *cluster) withStandby(slots bool) *localpg.Server {
	c.Helper()
	ctx, n1, dir := c.Context(), c.Mesh.Node("n1"), filepath.Join(c.TempDir(), "base")
	c.Must(n1.Stop(ctx, localpg.Fast), n1.SaveData(dir), n1.Start(ctx), c.Mesh.WaitStreaming(ctx))
	copied, err := filepath.Glob(filepath.Join(dir, "pg_replslot", "*")) // pg_basebackup leaves them out
	c.Must(err)
	for _, slot := range copied {
		c.Must(os.RemoveAll(slot))
	}
	s := pgtest.Server(c.T, localpg.ServerOptions{Name: "standby", Major: n1.Major()})
	c.Must(s.Stop(ctx, localpg.Fast), s.LoadData(dir), s.BeStandby())
	if slots {
		c.Exec("n1", `SELECT pg_create_physical_replication_slot('standby')`)
		s.SetConf("primary_slot_name", "standby")
		s.SetConf("hot_standby_feedback", "on")
		s.SetConf("sync_replication_slots", "on")
		// What the standby lacks, no other node gets.
		n1.SetConf("synchronized_standby_slots", "standby")
		c.Must(n1.Reload())
	}
	s.SetConf("primary_conninfo", n1.DSNFor("app"))
	c.Must(s.Start(ctx))
	return s
}

// replayed waits until the standby has all that n1 has.
func (c *cluster) replayed(standby *localpg.Server) {
	c.Helper()
	at := c.Text("n1", `SELECT pg_current_wal_flush_lsn()::text`)
	c.Eventually("the standby has replayed this", func() error {
		got, err := localpg.Value[bool](c.Context(), standby, `SELECT pg_last_wal_replay_lsn() >= $1::pg_lsn`, at)
		if err == nil && !got {
			err = errors.New("not yet")
		}
		return err
	})
}

// failover promotes saved data of the standby in n1's place.
func (c *cluster) failover(dir string) {
	c.Helper()
	n1 := c.Mesh.Node("n1")
	c.Must(n1.LoadData(dir), n1.BeStandby(), n1.Start(c.Context()))
	c.Exec("n1", `SELECT pg_promote()`)
}

// fork has the others receive more of n1 than the saved data of its standby has, loses n1 and promotes the standby,
// which writes on.
func (c *cluster) fork(late string) {
	c.Helper()
	c.Exec("n1", `INSERT INTO account SELECT i, 'tail', i FROM generate_series(80201, 80300) i`)
	c.CaughtUp()
	c.Must(c.Mesh.Kill(c.Context(), "n1"))
	c.recovered("n2", "n1", "n2", "n3")
	c.failover(late)
	c.Exec("n1", `INSERT INTO account SELECT i, 'fork', i FROM generate_series(80401, 80500) i`)
}

// A promoted standby lacks n1's last transactions, while all nodes are written to. Agents that may, take
// it back by themselves, with the privileges that docs/reference/privileges.md names.
func TestPromotedStandbyIsTakenBack(t *testing.T) {
	t.Parallel()
	for _, major := range []int{16, 18} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			if major != 18 {
				pgtest.Exhaustive(t)
			}
			t.Parallel()
			c := leastPrivileged(t, major)
			for _, n := range c.Mesh.Names() {
				c.Exec(n, `GRANT pg_create_subscription TO "the ""healer"""; GRANT owner TO "the ""healer""" WITH SET TRUE`)
			}
			c.cfg.Recovery.Readmit = config.ReadmitByAgents
			ctx, late, standby := t.Context(), filepath.Join(t.TempDir(), "late"), c.withStandby(false)
			c.startAll()

			stop := c.write("n2")
			c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(80001, 80100) i`)
			c.replayed(standby)
			c.Must(standby.Stop(ctx, localpg.Fast), standby.SaveData(late))
			c.fork(late)

			c.rejoined("n1")
			c.bothHistories(stop())
		})
	}
}

// bothHistories checks that all nodes have what n1 wrote before and after its failover, and what n2 wrote.
func (c *cluster) bothHistories(written int64) {
	c.Helper()
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		if got := c.Text(n, `SELECT string_agg(owner || ' ' || n, ', ' ORDER BY owner)
			FROM (SELECT owner, count(*) AS n FROM account WHERE id BETWEEN 80000 AND 80500 GROUP BY 1) x`); got != "fork 100, n1 100, tail 100" {
			c.Errorf("%s has %s", n, got)
		}
		if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM entry WHERE region = 'n2'`); got != written {
			c.Errorf("%s has %d of %d transactions of n2", n, got, written)
		}
		if c.rows(n) != c.rows("n1") {
			c.Errorf("%s and n1 differ", n)
		}
	}
}

// A standby that has all that others have, and their slots, takes n1's place within its time to fail
// over: nobody is fenced off, and all go on reading.
func TestFailoverIsNoLoss(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Detection.FailoverGrace = waitLimit
	ctx, last := t.Context(), filepath.Join(t.TempDir(), "last")
	for _, n := range []string{"n2", "n3"} {
		sub := localpg.SubscriptionName(n, "n1")
		for _, sql := range []string{"DISABLE", "SET (failover = true)", "ENABLE"} {
			c.Eventually(n+" keeps its slot on the standby", func() error {
				return c.Mesh.Exec(ctx, n, "ALTER SUBSCRIPTION "+sub+" "+sql)
			})
		}
	}
	standby := c.withStandby(true)
	c.startAll()
	seen := c.kinds("n2")
	// If the failover delays a link for five seconds, its rows are compared. No other plan may run.
	c.eachEvent("n2", func(e events.Event) {
		var step struct{ Kind string }
		if e.Kind() != events.RecoveryStep {
			return
		}
		if err := json.Unmarshal(e.Data, &step); err != nil || step.Kind != "compare" {
			t.Errorf("a recovery has run: %s", e.Data)
		}
	})
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(80001, 80100) i`)
	c.Eventually("the standby has the slots", func() error {
		got, err := localpg.Value[int64](ctx, standby, `SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary AND invalidation_reason IS NULL AND slot_name ~ '^sub_'`)
		if err == nil && got != 2 {
			err = errors.New("not yet")
		}
		return err
	})
	c.replayed(standby)
	c.Must(c.Mesh.Kill(ctx, "n1"), standby.Stop(ctx, localpg.Fast), standby.SaveData(last))
	c.failover(last)
	c.Mesh.Node("n1").SetConf("synchronized_standby_slots", "")
	c.Must(c.Mesh.Node("n1").Reload())
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `INSERT INTO account VALUES (90000 + right($1, 1)::int, $1, 1)`, n)
	}
	c.rejoined("n1")
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		if c.rows(n) != c.rows("n1") || pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM account WHERE id > 80000`) != 103 {
			t.Errorf("%s has other rows", n)
		}
	}
	c.Eventually("n1 is marked as proven", func() error {
		if !pgtest.Value[bool](c.Lab, "n1", `SELECT count(*) = 1 FROM pg_replication_origin WHERE roname LIKE 'healer:proven:%'`) {
			return errors.New("not yet")
		}
		return nil
	})
	if got := seen(); got[events.NodeFailed] != 0 || got[events.NodeRefuted] == 0 {
		t.Errorf("a node was judged lost, or not even suspected: %v", got)
	}
}

// A readmission waits for the links between the survivors, so these are healed although the node is not back yet.
func TestReadmissionBehindADuplicate(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Recovery.Readmit, c.cfg.Links.Heal = config.ReadmitByAgents, config.HealLinks
	ctx, late, standby := t.Context(), filepath.Join(t.TempDir(), "late"), c.withStandby(false)
	c.startAll()
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(80001, 80100) i`)
	c.replayed(standby)
	c.Must(standby.Stop(ctx, localpg.Fast), standby.SaveData(late))
	c.Exec("n1", `INSERT INTO account SELECT i, 'tail', i FROM generate_series(80201, 80300) i`)
	c.CaughtUp()
	c.Must(c.Mesh.Kill(ctx, "n1"))
	c.recovered("n2", "n1", "n2", "n3")

	c.mustSteer("n2", api.Pause, api.SteerRequest{})
	c.Mesh.Link("n2", "n3").Cut()
	c.Exec("n2", `INSERT INTO account VALUES (1, 'earlier', 1)`)
	c.Exec("n3", `INSERT INTO account VALUES (1, 'later', 2)`)
	c.Must(c.Mesh.Heal())
	c.failover(late)
	c.Exec("n1", `INSERT INTO account SELECT i, 'fork', i FROM generate_series(80401, 80500) i`)
	c.mustSteer("n2", api.Resume, api.SteerRequest{})

	c.rejoined("n1")
	c.bothHistories(0)
	if got := c.Text("n1", `SELECT owner FROM account WHERE id = 1`); got != "later" {
		t.Errorf("the %s row stands", got)
	}
}
