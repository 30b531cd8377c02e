package clustertest

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Agents learn of a new node by a restart, one after the other. n1 is lost when only its own agent has the new file,
// and while the new node lags behind it: the others heal the nodes that they know, and the new one after their restart.
func TestLossWhileAgentsLearnOfANewNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Nodes: 4}, nil)
	grown, old := c.cfg, *c.cfg
	old.Nodes = old.Nodes[:3]
	for _, n := range old.Names() {
		c.Exec(n, "DROP SUBSCRIPTION "+localpg.SubscriptionName(n, "n4"))
		c.Exec("n4", "DROP SUBSCRIPTION "+localpg.SubscriptionName("n4", n))
	}
	c.cfg = &old
	c.startAll()
	c.Exec("n1", `INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 1000) i`)

	c.cfg = grown
	if _, said := c.command("doctor"); !strings.Contains(said, "healer node add n4") {
		t.Errorf("doctor does not name the command:\n%s", said)
	}
	if code, said := c.command("node", "add", "n4", "--yes", "--connection", "n1="+c.Mesh.StreamDSN("n1", "n4")); code != 0 {
		t.Fatalf("exit code %d\n%s", code, said)
	}
	restart := func(node string) {
		c.Must(c.stop(node))
		c.start(node)
		c.Eventually(node+" reads all four nodes", func() error {
			if n, err := c.sees(node, "n4"); !n.Reachable {
				return fmt.Errorf("%+v: %w", n, err)
			}
			return nil
		})
	}
	restart("n4")
	restart("n1")
	c.Eventually("doctor names the agents with the old file", func() error {
		if _, said := c.command("doctor"); strings.Count(said, "agent_file") != 2 {
			return fmt.Errorf("it says:\n%s", said)
		}
		return nil
	})

	c.Mesh.Link("n1", "n3").Cut()
	c.Mesh.Link("n1", "n4").Cut()
	c.gap(20)
	c.CaughtUp("n1", "n2")
	committed := c.rows("n1")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.Must(c.stop("n1"))
	healed := func(node string) {
		c.Eventually(node+" has all that n1 had sent", func() error {
			if s, err := c.status("n2"); c.rows(node) != committed {
				return fmt.Errorf("%v: %w", s.Reasons, err)
			}
			return nil
		})
	}
	healed("n3")
	restart("n2")
	restart("n3")
	healed("n4")
	c.Must(c.Mesh.Heal())
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.start("n1")
	c.rejoined("n1")
	c.equal("n1", "n2", "n3", "n4")
}
