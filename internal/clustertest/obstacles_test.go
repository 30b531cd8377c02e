package clustertest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"healer/api"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// If the laggard lacks a column or table, the recovery stops and names it. Once the operator has
// added it, the agents finish by themselves.
func TestRecoveryGoesOnOnceFixed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, tc := range map[string]struct{ breaks, says, fixes string }{
		"column": {`ALTER TABLE account DROP COLUMN note`, `table public.account on n3 has no column note`, `ALTER TABLE account ADD COLUMN note text`},
		"table":  {`DROP TABLE entry`, `n3 has no table public.entry`, `CREATE TABLE entry (region text, no bigint, body jsonb, PRIMARY KEY (region, no))`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, localpg.Options{}, nil)
			c.startAll()
			c.lag(50)
			c.Exec("n3", tc.breaks)
			if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
				t.Fatal(err)
			}
			c.Eventually("the recovery stops and says why", func() error {
				last := c.last("n2", "n3")
				if last.State != api.RecoveryFailed || !strings.Contains(last.Error, tc.says) || last.Hint == "" {
					return fmt.Errorf("last recovery %+v", last)
				}
				return nil
			})
			c.Exec("n3", tc.fixes)
			c.Eventually("the recovery is finished", func() error {
				if last := c.last("n2", "n3"); last.State != api.RecoveryVerified {
					return fmt.Errorf("last recovery %+v", last)
				}
				return nil
			})
			c.equal("n2", "n3")
			if got := pgtest.Value[int64](c.Lab, "n3", `SELECT count(*) FROM entry`); got != 50 {
				t.Errorf("the laggard has %d of 50 entries", got)
			}
		})
	}
}

// last is the latest recovery that any of the agents shows.
func (c *cluster) last(agents ...string) (last api.Recovery) {
	for _, a := range agents {
		s, err := c.status(a)
		if err == nil && s.Last != nil && s.Last.Started.After(last.Started) {
			last = *s.Last
		}
	}
	return last
}

// If only the source has a prepared transaction of the lost node, as with two_phase, the recovery
// stops until it is committed or rolled back.
func TestPreparedTransactionStopsTheRecovery(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Conf: map[string]string{"max_prepared_transactions": "2"}}, nil)
	c.startAll()
	c.lag(20)
	// The apply worker's name for a prepared transaction.
	gid := "pg_gid_" + c.Text("n2", `SELECT oid::text FROM pg_subscription WHERE subname = $1`, localpg.SubscriptionName("n2", "n1")) + "_4711"
	c.Exec("n2", `BEGIN; INSERT INTO entry VALUES ('n1', 90001, '{}'); PREPARE TRANSACTION '`+gid+`'`)
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.Eventually("the recovery names the transaction", func() error {
		last := c.last("n2", "n3")
		if last.State != api.RecoveryFailed || !strings.Contains(last.Error, `"4711"`) || !strings.Contains(last.Hint, "on n2: COMMIT PREPARED '"+gid+"'") {
			return fmt.Errorf("last recovery %+v", last)
		}
		return nil
	})
	c.Exec("n2", `COMMIT PREPARED '`+gid+`'`)
	c.Eventually("the recovery is finished", func() error {
		if last := c.last("n2", "n3"); last.State != api.RecoveryVerified {
			return fmt.Errorf("last recovery %+v", last)
		}
		return nil
	})
	c.CaughtUp("n2", "n3")
	c.equal("n2", "n3")
	if got := pgtest.Value[int64](c.Lab, "n3", `SELECT count(*) FROM entry`); got != 21 {
		t.Errorf("the laggard has %d of 21 entries", got)
	}
}
