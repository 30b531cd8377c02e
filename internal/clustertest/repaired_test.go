package clustertest

import (
	"context"
	"errors"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// A survivor lags, the lost node has deleted a row, and the source has changed it since: the
// recovery restores it on the laggard. The lost node gets it as well once it is taken back, and nothing but
// this row is compared for that.
func TestRepairedRowsReachTheLostNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Links: true}, nil)
	c.startAll()
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 10) i`)
	c.CaughtUp("n1", "n2", "n3")
	c.Mesh.Link("n1", "n3").Cut()
	c.Exec("n1", `DELETE FROM account WHERE id = 5`)
	c.CaughtUp("n1", "n2")
	c.Exec("n3", `UPDATE account SET note = 'n3' WHERE id = 5`)
	c.CaughtUp("n2", "n3")
	ctx := context.Background()
	if err := c.Mesh.Kill(ctx, "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n3", "n1", "n2", "n3")
	for _, n := range []string{"n2", "n3"} {
		if got := c.Text(n, `SELECT string_agg(split_part(roname, '=', 1) || '=', ' ') FROM pg_replication_origin WHERE roname LIKE 'healer:owed:%' AND roname !~ '=@'`); !strings.HasSuffix(got, ":n1:n1=") || strings.Count(got, "=") != 1 {
			t.Errorf("%s has the marks %q, want one for the row", n, got)
		}
	}
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(ctx); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	for _, n := range c.Mesh.Names() {
		if got := c.Text(n, `SELECT coalesce(max(note), 'no row') FROM account WHERE id = 5`); got != "n3" {
			t.Errorf("%s has %s", n, got)
		}
	}
	c.equal("n1", "n2", "n3")
}

// A node that returns applies one backlog before the other, and the others apply what it had not sent over later
// writes. That is settled whether it was fenced off or only stopped, and no other row is looked at.
func TestBacklogsOutOfOrderAreSettled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx := t.Context()
	c := leastPrivileged(t, 0)
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.Exec("n3", `SELECT pg_replication_origin_create('outside')`)
	c.script("n3", `SELECT pg_replication_origin_session_setup('outside'); INSERT INTO account VALUES (99, 'n3 alone')`)
	for _, stop := range []localpg.StopMode{localpg.Immediate, localpg.Fast} {
		c.Exec("n2", `DELETE FROM account`)
		c.Exec("n2", `INSERT INTO account VALUES (5, 'old')`)
		c.CaughtUp("n1", "n2", "n3")
		if stop == localpg.Immediate {
			c.Mesh.Link("n1", "n2").Cut()
			c.Mesh.Link("n1", "n3").Cut()
			c.Exec("n1", `UPDATE account SET owner = 'unsent' WHERE id = 5`)
		}
		c.Must(c.Mesh.Node("n1").Stop(ctx, stop))
		c.Eventually("the absence is marked", func() error {
			for _, n := range []string{"n2", "n3"} {
				if !pgtest.Value[bool](c.Lab, n, `SELECT count(*) = 1 FROM pg_replication_origin WHERE roname ~ ':n1=@'`) {
					return errors.New("not on " + n)
				}
			}
			return nil
		})
		c.Exec("n2", `INSERT INTO account VALUES (1, 'new'), (2, 'new'), (3, 'new')`)
		c.CaughtUp("n2", "n3")
		c.script("n3", `UPDATE account SET owner = 'paid' WHERE id IN (1, 5); DELETE FROM account WHERE id = 2; UPDATE account SET id = 4 WHERE id = 3`)
		c.Mesh.Link("n2", "n1").Cut()
		c.Must(c.Mesh.Node("n1").Start(ctx))
		c.Eventually("n1 has the backlog of n3", func() error {
			if !pgtest.Value[bool](c.Lab, "n1", `SELECT owner = 'paid' FROM account WHERE id = 5`) {
				return errors.New("not yet")
			}
			return nil
		})
		c.Must(c.Mesh.Heal())
		c.rejoined("n1")
		for n, more := range map[string]string{"n1": "", "n2": "", "n3": " 99=n3 alone"} {
			if got, want := c.Text(n, `SELECT string_agg(id || '=' || owner, ' ' ORDER BY id) FROM account`), "1=paid 4=new 5=paid"+more; got != want {
				t.Fatalf("after a stop in mode %v %s has %s, want %s", stop, n, got, want)
			}
		}
	}
}
