package attack

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"healer/api"
	"healer/internal/lab/localpg/pgtest"
)

// TestFrozenAgent stops agents with SIGSTOP and resumes them: no agent may judge a node
// lost, because every server answers all the time. While the last agent is frozen, a
// server is restarted: the agent wakes up with stale results about it, and must not fail
// a healthy node.
func TestFrozenAgent(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.healthy()
	pauses := []time.Duration{time.Second, 2 * time.Second, 5 * time.Second}
	if os.Getenv("HEALER_ATTACK_FULL") != "" {
		pauses = append(pauses, 10*time.Second, 30*time.Second)
	}
	names := c.Mesh.Names()
	for i, pause := range pauses {
		c.freeze(names[i%len(names)], pause, func() {})
		c.healthy()
	}
	c.noFailure(names...)

	frozen, restarted := names[0], names[2]
	c.freeze(frozen, 5*time.Second, func() {
		c.Must(c.Mesh.Node(restarted).KillPostmaster(t.Context()))
		c.Must(c.Mesh.Node(restarted).Start(t.Context()))
		c.await("the others have met its new life", func() error {
			for _, n := range names[1:] {
				if err := c.lives(n, restarted); err != nil {
					return err
				}
			}
			return nil
		})
	})
	c.healthy()
	c.noFailure(frozen)
}

// freeze stops an agent for a while, and runs meanwhile in that time.
func (c *cluster) freeze(node string, pause time.Duration, meanwhile func()) {
	c.Helper()
	c.Must(c.nodes.Agent(node).Freeze(c.Context()))
	over := time.After(pause)
	meanwhile()
	<-over
	c.nodes.Agent(node).Thaw()
	c.await(node+" answers again", func() error {
		_, err := c.nodes.Status(c.Context(), node)
		return err
	})
}

// life returns the state of the node according to an agent.
func (c *cluster) life(agent, node string) (string, error) {
	s, err := c.nodes.Status(c.Context(), agent)
	if err != nil {
		return "", err
	}
	for _, n := range s.Nodes {
		if n.Name == node {
			return n.Life, nil
		}
	}
	return "", fmt.Errorf("the agent of %s does not know %s", agent, node)
}

// lives returns an error unless the node is alive according to the agent.
func (c *cluster) lives(agent, node string) error {
	s, err := c.nodes.Status(c.Context(), agent)
	if err != nil {
		return err
	}
	for _, n := range s.Nodes {
		if n.Name == node && n.Life != api.LifeUp {
			return fmt.Errorf("%s: %s is %s: %s", agent, node, n.Life, n.Reason)
		}
	}
	return nil
}

// noFailure checks in the agents' logs that none of them has judged a node lost.
func (c *cluster) noFailure(agents ...string) {
	c.Helper()
	failed := regexp.MustCompile(`msg=verdict .*life=failed`)
	for _, n := range agents {
		log, err := os.ReadFile(c.nodes.Agent(n).Log())
		c.Must(err)
		for line := range strings.Lines(string(log)) {
			if failed.MatchString(line) {
				c.Errorf("%s: %s", n, strings.TrimSpace(line))
			}
		}
	}
}
