package clustertest

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func TestAgentsTurnStreamingOff(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{"CREATE TABLE orders (id int PRIMARY KEY)"}}, nil)
	c.Exec("n2", "ALTER SUBSCRIPTION "+localpg.SubscriptionName("n2", "n1")+" SET (streaming = parallel)")
	c.Exec("n3", "ALTER SUBSCRIPTION "+localpg.SubscriptionName("n3", "n1")+" SET (streaming = on)")
	c.startAll()
	c.selects("SELECT count(*) FROM pg_subscription WHERE substream <> 'f'", "0")
	c.Exec("n1", "INSERT INTO orders VALUES (1)")
	c.selects("SELECT count(*) FROM orders", "1")
	c.statusHas()
}
