package clustertest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

const (
	purseTable = `CREATE TABLE purse (id int PRIMARY KEY, coins int NOT NULL, cash money NOT NULL DEFAULT 1000, note text);`
	asDelta    = ` SET (log_old_value = true, delta_apply_function = spock.delta_apply)`
	purses     = `SELECT string_agg(concat_ws(' ', coins, cash::numeric, note), ', ' ORDER BY id) FROM purse`
)

func repairing() config.Verification {
	return config.Verification{
		Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 10_000,
	}
}

// pursesOn starts agents that need no operator, on a mesh with two purses. With Spock, coins and cash are sums.
func pursesOn(t *testing.T, engine string) *cluster {
	t.Helper()
	schema := purseTable
	if engine == localpg.Spock {
		schema += "ALTER TABLE purse ALTER coins" + asDelta + ", ALTER cash" + asDelta
	}
	c := newCluster(t, localpg.Options{Engine: engine, Schema: []string{schema}}, nil)
	c.cfg.Profile, c.cfg.Verification = config.HandsOff, repairing()
	c.cfg.Links.Heal, c.cfg.Recovery.Readmit = config.HealLinks, config.ReadmitByAgents
	c.cfg.Recovery.DDL = config.ReplayDDL
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.Exec("n3", "INSERT INTO purse VALUES (1, 100), (2, 100)")
	c.CaughtUp()
	c.statusHas()
	return c
}

func (c *cluster) pay(node string, id, amount int) {
	c.Helper()
	c.Exec(node, "UPDATE purse SET coins = coins + $2, cash = cash - $2::int::money WHERE id = $1", id, amount)
}

func TestSpockLostSlotIsRelayed(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.relaySlot(func() {
		c.pay("n1", 1, 10)
		c.pay("n2", 1, 5)
		c.selects("SELECT coins FROM purse WHERE id = 1", "115", "n1", "n3")
		c.Exec("n1", "SELECT spock.replicate_ddl('ALTER TABLE public.purse ALTER coins TYPE bigint USING coins * 100')")
	})
	c.pay("n1", 1, 1)
	c.selects(purses, "11501 984.00, 10000 1000.00")
	c.statusHas()
}

// A payment of n2 waits on n3 for a column in the gap of n1, and Spock 5.0.11 would skip it.
func TestSpockTransactionThatWaitsForTheGapStaysWhole(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.payBehindColumn("")
	c.pay("n2", 2, 1)
	c.Exec("n3", "UPDATE purse SET coins = coins + 5, note = 'later' WHERE id = 2")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.recovered("n2", "n1", "n2", "n3")
	c.selects(purses, "110 1000.00, 116 999.00 later", "n2", "n3")
	if !pgtest.Value[bool](c.Lab, "n3", "SELECT p.xmin = e.xmin FROM purse p, entry e WHERE p.id = 1") {
		t.Error("n3 has committed the entry and its amount separately")
	}
}

// The payment also needs a row that n3 lacks, so no part of it is applied, and Spock stops the link as usual.
func TestSpockTransactionThatAlsoWaitsForARowIsLeft(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.alone("n2", "INSERT INTO account VALUES (1, 'n2', 1)")
	c.payBehindColumn("UPDATE account SET note = 'paid'")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.selects("SELECT count(DISTINCT operation) FROM spock.exception_log WHERE operation = 'SUB_DISABLE'", "1", "n3")
	c.alone("n3", "INSERT INTO account VALUES (1, 'n2', 1) ON CONFLICT DO NOTHING")
	c.recovered("n2", "n1", "n2", "n3")
	c.selects(purses, "110 1000.00, 110 1000.00", "n2", "n3")
}

// payBehindColumn adds a column on n1 that only n2 gets. It returns when n3 has failed at a payment of n2.
func (c *cluster) payBehindColumn(further string) {
	c.Helper()
	c.stopAll()
	c.cfg.Verification = config.Verification{Repair: config.RepairRows, Interval: time.Second} // only the recovery compares
	c.startAll()
	c.Mesh.Link("n1", "n3").Cut()
	c.Exec("n1", "SELECT spock.replicate_ddl('ALTER TABLE public.purse ADD extra int')")
	c.CaughtUp("n1", "n2")
	c.script("n2", "UPDATE purse SET coins = coins + 10; INSERT INTO entry VALUES ('n2', 1, '{}');"+further)
	c.selects(`SELECT count(*) FROM pg_stat_activity, spock.subscription WHERE backend_type LIKE 'spock apply %:' || sub_id
		AND sub_name = '`+localpg.SubscriptionName("n3", "n2")+`'`, "0", "n3")
}

func TestLostSlotIsRelayedOnPglogical(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := pursesOn(t, localpg.Pglogical)
	c.relaySlot(func() {
		c.pay("n1", 1, 10)
		c.pay("n2", 2, 5)
		c.Exec("n1", "SELECT pglogical.replicate_ddl_command('ALTER TABLE public.entry RENAME TO entries')")
	})
	c.pay("n1", 1, 1)
	c.selects(purses, "111 989.00, 105 995.00")
	c.selects("SELECT count(*) FROM entries", "0")
}

// relaySlot drops the slot for n2 on n1, and waits until the agents have relayed what was written meanwhile.
func (c *cluster) relaySlot(write func()) {
	c.stopAll()
	c.dropSlots("n1", "n2")
	write()
	c.Must(c.Mesh.Heal())
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	c.Eventually("the link is healed", func() error {
		_, err := c.past("n1", events.LinkHealed)
		return err
	})
}

// The first purse ends up equal and wrong on all nodes, and the second never stands still.
func TestSpockSumsSurviveAReadmission(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.stopAll()
	c.dropSlots("n1", "n2", "n3")
	c.dropSlots("n2", "n1")
	c.pay("n1", 1, 1)
	c.pay("n2", 1, 1)
	c.Must(c.Mesh.Heal())
	paid := c.keepPaying(c.Mesh.Names()...)
	c.startAll()
	c.selects("SELECT coins FROM purse WHERE id = 1", "102")
	c.statusHas()
	c.selects(purses, fmt.Sprintf("102 998.00, %d 1000.00", 100+paid()))
}

// The deposed primary loses its unsent payments, also in the purse that never stands still.
func TestSpockSumsOfADeposedPrimary(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.stopAll()
	c.cfg.Writers, c.cfg.Primary.Prefer = config.WritersPrimary, []string{"n1", "n2"}
	c.startWithPrimary()
	c.Mesh.Link("n1", "n2").Refuse()
	c.Mesh.Link("n1", "n3").Refuse()
	c.pay("n1", 1, 1000)
	c.pay("n1", 2, 1000)
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.dropSlots("n2", "n1")
	c.Must(c.Mesh.Heal())
	paid := c.keepPaying(c.oneOf("n2", "n3"))
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.selects("SELECT coins FROM purse WHERE id = 1", "100")
	c.statusHas()
	c.selects(purses, fmt.Sprintf("100 1000.00, %d 1000.00", 100+paid()))
}

// keepPaying adds to the second purse on these nodes, until stop returns how much.
func (c *cluster) keepPaying(nodes ...string) (stop func() int64) {
	ctx, cancel := context.WithCancel(c.Context())
	var clients sync.WaitGroup
	var paid atomic.Int64
	for _, n := range nodes {
		conn, err := c.Mesh.Node(n).Connect(ctx)
		c.Must(err)
		clients.Go(func() {
			defer conn.Close(c.Context())
			for pace := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-pace {
				if _, err := conn.Exec(c.Context(), "UPDATE purse SET coins = coins + 1 WHERE id = 2"); err == nil {
					paid.Add(1)
				}
			}
		})
	}
	return func() int64 {
		cancel()
		clients.Wait()
		return paid.Load()
	}
}

// Agents leave the working links alone. The operator's choice loses no payment that the WAL shows.
func TestSpockSumThatNoWALExplainsIsUndecided(t *testing.T) {
	t.Parallel()
	c := pursesOn(t, localpg.Spock)
	c.stopAll()
	c.alone("n1", "UPDATE purse SET coins = 0 WHERE id = 1")
	c.dropSlots("n1", "n2", "n3")
	c.pay("n1", 1, 10)
	c.Must(c.Mesh.Heal())
	for _, n := range c.Mesh.Names() {
		c.start(n)
	}
	c.statusHas("choice_needed")
	c.pay("n2", 1, 5)
	c.selects(purses, "15 985.00, 100 1000.00", "n1")
	c.selects(purses, "105 995.00, 100 1000.00", "n2", "n3")
	c.answers("node readmit n1 --prefer n2 --yes", 0, "n1 is back")
	c.selects(purses, "115 985.00, 100 1000.00")
}

// Without Spock, the column gets its option in the catalog, and its old values from the replica identity.
func TestSumsAreCorrectedAndOtherColumnsDecided(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Nodes: 2, Schema: []string{purseTable + `ALTER TABLE purse REPLICA IDENTITY FULL;
		UPDATE pg_attribute SET attoptions = '{delta_apply_function=spock.delta_apply}'
		WHERE attrelid = 'purse'::regclass AND attname IN ('coins', 'cash')`}}, nil)
	c.Exec("n1", "INSERT INTO purse VALUES (1, 100), (2, 100)")
	c.CaughtUp()
	c.Must(c.Mesh.Follow(t.Context(), "n1", "n2", false), c.Mesh.Follow(t.Context(), "n2", "n1", false))
	c.selects("SELECT count(pid) FROM pg_stat_subscription", "0")
	c.script("n2", `SELECT pg_replication_origin_create('hand'); SELECT pg_replication_origin_session_setup('hand');
		UPDATE purse SET coins = 7 WHERE id = 2`)
	c.start("n1")
	c.start("n2")
	c.historyHolds("n1", 0, 16)
	c.historyHolds("n2", 0, 16)
	c.stopAll()
	c.pay("n1", 1, 10)
	c.pay("n2", 1, 5)
	c.Exec("n2", "UPDATE purse SET note = 'last' WHERE id = 1")
	for node, peer := range map[string]string{"n1": "n2", "n2": "n1"} {
		c.Exec(node, "SELECT pg_replication_origin_advance('pg_' || oid, $1::text::pg_lsn) FROM pg_subscription",
			c.Text(peer, "SELECT pg_current_wal_insert_lsn()::text"))
		c.Must(c.Mesh.Follow(t.Context(), node, peer, true))
	}
	c.answers("verify --repair", 1, "sum_unknown")
	c.selects(purses, "115 985.00 last, 100 1000.00", "n1")
	c.selects(purses, "115 985.00 last, 7 1000.00", "n2")
	c.answers("verify --repair --prefer n1", 0, "EQUAL")
	c.selects(purses, "115 985.00 last, 100 1000.00")
}
