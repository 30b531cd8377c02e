package clustertest

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// takeTurns has the nodes add 1 to each account in turn, as soon as they have the last addition. stop returns how many
// additions were committed.
func (c *cluster) takeTurns(nodes ...string) (stop func() int64) {
	const add = `UPDATE account SET amount = amount + 1 WHERE amount % $1 = $2`
	var clients sync.WaitGroup
	var added atomic.Int64
	var stopped atomic.Bool
	for turn, node := range nodes {
		conn := c.connect(c.Mesh.Node(node).DSN())
		clients.Go(func() {
			for tick := time.Tick(2 * time.Millisecond); !stopped.Load(); <-tick {
				done, err := conn.Exec(c.Context(), add, len(nodes), turn)
				if err != nil {
					c.Error(err)
					return
				}
				added.Add(done.RowsAffected())
			}
		})
	}
	return func() int64 {
		stopped.Store(true)
		clients.Wait()
		return added.Load()
	}
}

// The rows of the gap are nearly always on their way from one survivor to the other.
func TestHealingNeedsNoQuietMoment(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Profile = config.HandsOff
	c.cfg.Verification = config.Verification{Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second}
	c.startAll()
	c.Mesh.Link("n2", "n3").Delay(200 * time.Millisecond)
	c.Mesh.Link("n3", "n2").Delay(200 * time.Millisecond)
	c.Mesh.Link("n1", "n3").Cut()
	c.Exec("n1", `INSERT INTO account SELECT i, 'all', 0 FROM generate_series(1, 5) i`)
	c.CaughtUp("n1", "n2")
	stop := c.takeTurns("n3", "n2")
	defer stop()

	c.Must(c.Mesh.Kill(c.Context(), "n1"))
	c.becomes("5", `SELECT count(*)::text FROM account`, "n3")
	c.becomes("0", `SELECT count(*)::text FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%'`, "n3")
	c.Must(c.Mesh.Link("n1", "n3").Heal())
	c.Must(c.Mesh.Node("n1").Start(c.Context()))
	c.rejoined("n1")
	c.comparedAndHealthy()
	c.becomes(fmt.Sprint(stop()), `SELECT sum(amount)::text FROM account`, c.Mesh.Names()...)
}
