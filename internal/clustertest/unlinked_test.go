package clustertest

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"healer/api"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

// unlinked waits until the agents report that a node has no subscription to another, and returns
// the remedy.
func (c *cluster) unlinked(node string, agents ...string) (remedy string) {
	c.Helper()
	c.Eventually(node+" is shown without its subscription", func() error {
		for _, a := range agents {
			s, err := c.status(a)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(s.Nodes, func(n api.Node) bool { return n.Name == node })
			at := slices.IndexFunc(s.Nodes[i].Findings, func(f topology.Finding) bool { return f.Code == topology.FindingLinkMissing })
			if s.State != api.Degraded || at < 0 {
				return fmt.Errorf("%s is %s for %s: %v", node, s.State, a, s.Reasons)
			}
			remedy = s.Nodes[i].Findings[at].Remedy
		}
		return nil
	})
	return remedy
}

// follow carries out a remedy literally: SQL on servers, and a healer command.
func (c *cluster) follow(remedy, conninfo string) {
	c.Helper()
	for part := range strings.SplitSeq(remedy, "; ") {
		if _, args, ok := strings.Cut(part, "healer "); ok {
			args, _, _ = strings.Cut(strings.Replace(args, " --dry-run", "", 1), " shows ")
			if code, said := c.command(strings.Fields(args)...); code != 0 {
				c.Fatalf("healer %s ended with %d:\n%s", args, code, said)
			}
			continue
		}
		if on := regexp.MustCompile(`^on (\w+)[^:]*: (.*)$`).FindStringSubmatch(part); on != nil {
			c.Exec(on[1], strings.Replace(on[2], "'...'", postgres.Literal(conninfo), 1))
		}
	}
}

// The subscription of n3 to n1 was dropped. The cluster is not reported as healthy, and if n1 is
// lost, its recovery is not verified while n3 lacks rows. The remedies of the agents make the rows
// equal, and then the cluster healthy.
func TestDroppedSubscriptionIsNotForgotten(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	all := c.kinds("n2")
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 1000) i`)
	c.CaughtUp()
	sub := localpg.SubscriptionName("n3", "n1")
	for _, sql := range []string{"ALTER SUBSCRIPTION %s DISABLE", "ALTER SUBSCRIPTION %s SET (slot_name = NONE)", "DROP SUBSCRIPTION %s"} {
		c.Exec("n3", fmt.Sprintf(sql, sub))
	}
	c.unlinked("n3", "n1", "n2", "n3")

	c.gap(20)
	c.CaughtUp("n1", "n2")
	ctx := context.Background()
	if err := c.Mesh.Kill(ctx, "n1"); err != nil {
		t.Fatal(err)
	}
	var last api.Recovery
	c.Eventually("the recovery has left out n3", func() error {
		s, err := c.status("n3")
		if err != nil || s.Last == nil || s.Last.State != api.RecoveryIncomplete || s.State == api.Healthy {
			return fmt.Errorf("%s, last %+v, %w", s.State, s.Last, err)
		}
		last = *s.Last
		return nil
	})
	if !strings.Contains(last.Error, "n3 does not subscribe to n1") || c.rows("n2") == c.rows("n3") {
		t.Fatalf("%+v", last)
	}
	if code, said := c.command("recovery", "run", "--failed", "n1", "--yes"); code != 2 || !strings.Contains(said, "n3 was left out") {
		t.Errorf("recovery run ended with %d:\n%s", code, said)
	}
	c.follow(last.Hint, "")
	c.equal("n2", "n3")
	if k := all(); k[events.RecoveryIncomplete] != 1 || k[events.RecoveryVerified] != 0 {
		t.Errorf("events %v", k)
	}

	if err := c.Mesh.Node("n1").Start(ctx); err != nil {
		t.Fatal(err)
	}
	c.Eventually("n1 is taken back", func() error {
		if n, err := c.sees("n2", "n1"); err != nil || n.Life != api.LifeUp {
			return fmt.Errorf("%+v, %w", n, err)
		}
		return nil
	})
	c.Exec("n1", `INSERT INTO account VALUES (70001, 'n1', 1, 'missed by n3')`)
	c.follow(c.unlinked("n3", "n2", "n3"), c.Text("n2", `SELECT subconninfo FROM pg_subscription WHERE subname = $1`, localpg.SubscriptionName("n2", "n1")))
	c.Eventually("the cluster is healthy", func() error {
		if s, err := c.status("n2"); err != nil || s.State != api.Healthy {
			return fmt.Errorf("%s: %v, %w", s.State, s.Reasons, err)
		}
		return nil
	})
	c.Exec("n1", `INSERT INTO account VALUES (70002, 'n1', 1, 'as ever')`)
	c.CaughtUp("n1", "n2")
	c.Eventually("n3 reads from n1", func() error {
		if c.rows("n3") != c.rows("n1") {
			return errors.New("rows of n1 and n3 differ")
		}
		return nil
	})
}
