package clustertest

import (
	"errors"
	"fmt"
	"strconv"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// relayedBothWays waits until an agent shows the links between n1 and n3 as relayed.
func (c *cluster) relayedBothWays(agent string) {
	c.Helper()
	c.Eventually("n1 and n3 are relayed", func() error {
		s, err := c.status(agent)
		there, _ := s.Links.Of("n1", "n3")
		back, _ := s.Links.Of("n3", "n1")
		if s.State != api.Degraded || there.State != topology.FlowRelayed || back.Via != "n2" {
			return fmt.Errorf("%s: %v, %w", s.State, s.Reasons, err)
		}
		return nil
	})
}

// allHaveEntries waits until the nodes are equal, with that many entries.
func (c *cluster) allHaveEntries(want int64) {
	c.Helper()
	c.Eventually("all nodes have all rows", func() error {
		for _, n := range c.Mesh.Names() {
			if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM entry`); got != want || c.rows(n) != c.rows("n1") {
				return fmt.Errorf("%s has %d entries of %d, or other rows than n1", n, got, want)
			}
		}
		return nil
	})
}

// dropSlots drops the slots of a provider, and keeps their subscribers away until the mesh is healed.
func (c *cluster) dropSlots(provider string, subscribers ...string) {
	for _, to := range subscribers {
		c.Mesh.Link(provider, to).Refuse()
	}
	for _, to := range subscribers {
		c.Eventually("the slot is dropped", func() error {
			return c.Mesh.Exec(c.Context(), provider, `SELECT pg_drop_replication_slot($1)`, c.Mesh.Slot(provider, to))
		})
	}
}

// n1 and n3 lose their route while both are written to. Agents without superuser relay them, also while that of n2
// is away, and hand over when the route is back. Then n1 loses one slot, and then both.
func TestLinksAreRelayed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := leastPrivileged(t, 0)
	c.cfg.Links.Heal, c.cfg.Recovery.Readmit = config.HealLinks, config.ReadmitByAgents
	c.startAll()
	kinds := c.kinds("n1")
	c.Mesh.Link("n1", "n3").Refuse()
	c.Mesh.Link("n3", "n1").Refuse()
	c.Exec("n1", `INSERT INTO entry VALUES ('early', 1)`)
	c.Exec("n3", `INSERT INTO entry VALUES ('early', 3)`)
	c.relayedBothWays("n1")
	stop1, stop3 := c.write("n1"), c.write("n3")
	now := c.Text("n2", `SELECT pg_current_wal_lsn()::text`)
	c.Eventually("n2 frees its WAL", func() error {
		if pgtest.Value[int64](c.Lab, "n2", `SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ 'clone' AND confirmed_flush_lsn > $1::pg_lsn`, now) != 2 {
			return errors.New("the clones have not moved")
		}
		return nil
	})
	c.Must(c.stop("n2"))
	from1, from3 := stop1()+1, stop3()+1
	c.allHaveEntries(from1 + from3)
	c.start("n2")
	c.Must(c.Mesh.Heal())
	c.rejoined("n3")
	c.leftovers(0, c.Mesh.Names()...)
	c.Eventually("beginning and end are published", func() error {
		if k := kinds(); k[events.LinkRelayed] < 2 || k[events.LinkHealed] < 2 {
			return fmt.Errorf("events %v", k)
		}
		return nil
	})

	for _, n := range c.Mesh.Names() { // for the readmission
		c.script(n, `GRANT pg_create_subscription TO "the ""healer"""; GRANT owner TO "the ""healer""" WITH SET TRUE`)
	}
	for i, subscribers := range [][]string{{"n2"}, {"n2", "n3"}} {
		c.dropSlots("n1", subscribers...)
		c.Exec("n1", `WITH d AS (DELETE FROM entry WHERE region = 'early' AND no = $1) INSERT INTO entry VALUES ('late', $1)`, 2*i+1)
		c.Must(c.Mesh.Heal())
		c.allHaveEntries(from1 + from3)
		c.rejoined("n1")
		if late := pgtest.Value[int](c.Lab, "n2", `SELECT count(*) FROM entry WHERE region = 'late'`); late != i+1 {
			t.Errorf("without slots for %v: n2 has %d late entries", subscribers, late)
		}
	}
}

// n1 opens each account, n2 adds to it, and n3 does so last, each as soon as its node shows the write before.
func TestRelayKeepsTheOrderOfRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const schema = `CREATE TABLE wallet (id int PRIMARY KEY, balance int);
		CREATE TABLE deposit (id int, amount int, PRIMARY KEY (id, amount))`
	c := newCluster(t, localpg.Options{Links: true, Schema: []string{schema}}, nil)
	c.cfg.Links.Heal, c.cfg.Schema = config.HealLinks, config.Schema{Heal: config.HealSchema, Triggers: true}
	c.startAll()
	c.selects("SELECT healer_ddl.active() AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'deposit'::regclass)", "true")
	c.statusHas()
	c.Mesh.Link("n1", "n3").Refuse()
	c.Mesh.Link("n3", "n1").Refuse()
	c.Exec("n1", "INSERT INTO deposit VALUES (0, 1)")
	c.Exec("n3", "INSERT INTO deposit VALUES (0, 3)")
	c.relayedBothWays("n1")
	for id := 1; id <= 3; id++ {
		for turn, amount := range []int{1, 10, 100} {
			node := c.Mesh.Names()[turn]
			c.selects(fmt.Sprint("SELECT count(*) FROM deposit WHERE id = ", id), strconv.Itoa(turn), node)
			c.script(node, fmt.Sprintf(`INSERT INTO deposit VALUES (%d, %d); INSERT INTO wallet VALUES (%[1]d, %[2]d)
				ON CONFLICT (id) DO UPDATE SET balance = wallet.balance + excluded.balance`, id, amount))
		}
	}
	c.selects(balances, "111 111 111")
	c.selects("SELECT count(*) FROM pg_replication_origin WHERE roname ~ 'overtaken'", "0")
}
