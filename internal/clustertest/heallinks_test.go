package clustertest

import (
	"errors"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
)

// n1 and n2 insert one key. The agents wait for the end of a pause, then ask because the loser is referenced,
// and heal the links once it no longer is.
func TestAgentsSettleADuplicate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{`CREATE TABLE card (id int PRIMARY KEY, account bigint REFERENCES account)`}}, nil)
	c.cfg.Links.Heal = config.HealLinks
	c.startAll()
	c.mustSteer("n1", api.Pause, api.SteerRequest{})
	c.Mesh.Link("n1", "n2").Cut()
	c.Mesh.Link("n1", "n3").Cut()
	c.Exec("n1", `WITH a AS (INSERT INTO account VALUES (1, 'n1', 1)) INSERT INTO card VALUES (1, 1)`)
	c.Exec("n2", `INSERT INTO account VALUES (1, 'n2', 2)`)
	c.Must(c.Mesh.Heal())
	c.refused("paused", "n1", "n3")

	c.mustSteer("n1", api.Resume, api.SteerRequest{})
	var asked api.Refusal
	c.Eventually("the question names the rows", func() error { // its mark is there before the run has ended
		asked = c.refused("duplicate_undecided", "n1")
		if !strings.Contains(asked.Why, "public.account with (id)=(1)") {
			return errors.New(asked.Why)
		}
		return nil
	})
	// n3 has n1's row too, and its link may be the first that is found stopped.
	keepsFirst := strings.Contains(asked.Remedy, "--keep n1") || asked.Node == "n3" && strings.Contains(asked.Remedy, "--keep n3")
	if !keepsFirst {
		t.Errorf("the question is %+v", asked)
	}

	c.Exec("n1", `DELETE FROM card`)
	c.Eventually("link.healed", func() error {
		_, err := c.past("n1", events.LinkHealed)
		return err
	})
	c.CaughtUp("n1", "n2", "n3")
	c.rejoined("n1")
	c.equal("n1", "n2", "n3")
	if got := c.Text("n1", `SELECT a::text FROM account a`); !strings.Contains(got, "n2") {
		t.Errorf("n1 has %s", got)
	}
	c.ran("link", api.RecoveryVerified, false)
}
