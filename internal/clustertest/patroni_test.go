package clustertest

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// n1 is a Patroni cluster. Its leader is killed while all nodes are written to and the replica lags
// behind; Patroni promotes the replica, and the agents give all nodes both histories. Then the old leader
// comes back, and takes over in the same way.
func TestPatroniFailsOver(t *testing.T) {
	pgtest.Exhaustive(t)
	pgtest.Needs(t, "Patroni", localpg.PatroniInstalled())
	t.Parallel()
	for _, engine := range []string{localpg.Native, localpg.Pglogical} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			o := localpg.Options{Engine: engine}
			if engine == localpg.Native {
				o.Major = 16
			}
			patroniFailsOver(t, o)
		})
	}
}

func patroniFailsOver(t *testing.T, o localpg.Options) {
	t.Helper()
	var p *localpg.Patroni
	c := newCluster(t, o, func(s *localpg.Server) string {
		if s.Name() != "n1" {
			return s.DSN()
		}
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		defer cancel()
		var err error
		p, err = s.UnderPatroni(ctx)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(p.Logs())
			}
			p.Close()
		})
		return p.DSN("app")
	})
	c.cfg.Recovery.Readmit = config.ReadmitByAgents
	for _, n := range []string{"n2", "n3"} {
		sub := localpg.SubscriptionName(n, "n1")
		if o.Engine == localpg.Pglogical {
			c.Exec(n, `SELECT pglogical.alter_node_add_interface('n1', 'leader', $1)`, p.DSN("app"))
			c.Exec(n, `SELECT pglogical.alter_subscription_interface($1, 'leader')`, sub)
			continue
		}
		c.Exec(n, fmt.Sprintf("ALTER SUBSCRIPTION %s CONNECTION '%s'", sub, p.DSN("app")))
	}
	c.startAll()
	leader := func() *pgx.Conn {
		t.Helper()
		conn, err := pgx.Connect(t.Context(), p.DSN("app"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
		return conn
	}
	write := func(owner string, first int) {
		t.Helper()
		if _, err := leader().Exec(t.Context(), `INSERT INTO account SELECT i, $1, i FROM generate_series($2::int, $2 + 99) i`, owner, first); err != nil {
			t.Fatal(err)
		}
	}

	write("n1", 80001)
	for _, n := range []string{"n2", "n3"} {
		c.Eventually(n+" reads from the leader", func() error {
			if o.Engine == localpg.Pglogical { // its manager can sleep for minutes after the worker of the old interface has ended
				c.Exec(n, `SELECT pglogical.alter_subscription_enable(subscription_name::name) FROM pglogical.show_subscription_status() WHERE status = 'down'`)
			}
			if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM account WHERE owner = 'n1'`); got != 100 {
				return fmt.Errorf("%d rows", got)
			}
			return nil
		})
	}
	c.CaughtUp()
	stop := c.write("n2")
	c.Must(p.Starve())
	write("tail", 80201)
	for _, n := range []string{"n2", "n3"} {
		c.Eventually(n+" has what the replica lacks", func() error {
			if got := pgtest.Value[int64](c.Lab, n, `SELECT count(*) FROM account WHERE owner = 'tail'`); got != 100 {
				return fmt.Errorf("%d rows", got)
			}
			return nil
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	c.Must(p.FailOver(ctx))
	write("fork", 80401)
	written := stop()

	const rows = `SELECT string_agg(owner || ' ' || n, ', ' ORDER BY owner) FROM (SELECT owner, count(*) AS n FROM account GROUP BY 1
		UNION ALL SELECT 'of ' || region, count(*) FROM entry GROUP BY 1) x`
	healed := func(want string) {
		t.Helper()
		conn := leader()
		c.Eventually("all nodes have both histories", func() error {
			var got string
			if err := conn.QueryRow(t.Context(), rows).Scan(&got); err != nil || got != want {
				return fmt.Errorf("n1 has %s, want %s: %w", got, want, err)
			}
			for _, n := range []string{"n2", "n3"} {
				if got := c.Text(n, rows); got != want {
					return fmt.Errorf("%s has %s, want %s", n, got, want)
				}
			}
			for _, n := range c.Mesh.Names() {
				if s, err := c.status(n); err != nil || s.State != "healthy" {
					return fmt.Errorf("%s sees %s %v: %w", n, s.State, s.Reasons, err)
				}
			}
			return nil
		})
	}
	healed(fmt.Sprintf("fork 100, n1 100, of n2 %d, tail 100", written))
	if o.Engine != localpg.Native {
		return
	}

	ctx, cancel = context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	c.Must(p.Return(ctx))
	write("back", 80601)
	c.Must(p.FailOver(ctx))
	write("last", 80801)
	healed(fmt.Sprintf("back 100, fork 100, last 100, n1 100, of n2 %d, tail 100", written))
}
