package clustertest

import (
	"fmt"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func newUsers(t *testing.T, duplicates config.Duplicates) *cluster {
	t.Helper()
	c := newCluster(t, localpg.Options{Schema: []string{
		`CREATE TABLE users (id int PRIMARY KEY, mail text UNIQUE, name text)`, `CREATE TABLE card (id int PRIMARY KEY, u int REFERENCES users)`,
	}}, nil)
	c.cfg.Links.Heal, c.cfg.Duplicates = config.HealLinks, duplicates
	c.startAll()
	return c
}

// twoUsers has n1 and then n2 make a user with that mail and a card, with the ids id and id+1.
func (c *cluster) twoUsers(id int, mail string) {
	c.Helper()
	c.Mesh.Link("n1", "n2").Cut()
	c.Mesh.Link("n1", "n3").Cut()
	for i, node := range []string{"n1", "n2"} {
		c.Exec(node, fmt.Sprintf(`WITH u AS (INSERT INTO users VALUES (%d, '%s', '%s') RETURNING id) INSERT INTO card SELECT id, id FROM u`, id+i, mail, node))
	}
	c.Must(c.Mesh.Heal())
}

// choice waits until n3's agent offers one for that many questions about a table.
func (c *cluster) choice(table string, questions int) (id string) {
	c.Helper()
	c.Eventually("a choice is offered", func() error {
		r := c.refused("duplicate_undecided", "n3")
		if r.Choice == nil || r.Choice.Table != table || r.Choice.Questions < questions {
			return fmt.Errorf("%s: %+v", r.Why, r.Choice)
		}
		id = r.Choice.ID
		return nil
	})
	return id
}

// keepsFirst chooses n1's rows, and waits until all nodes have these users and cards. Like an operator, it gives another
// order only if the questions have changed.
func (c *cluster) keepsFirst(want string) {
	c.Helper()
	const rows = `SELECT (SELECT string_agg(u::text, '' ORDER BY id) FROM users u) || (SELECT string_agg(c::text, '' ORDER BY id) FROM card c)`
	given := map[string]bool{}
	c.Eventually("n1's rows stay", func() error {
		s, err := c.status("n3")
		c.Must(err)
		for _, r := range s.Refusals {
			if r.Choice != nil && !given[r.Choice.ID] {
				_, err = c.steer("n3", api.Keep, api.SteerRequest{Node: "n1", Choice: r.Choice.ID})
				given[r.Choice.ID] = err == nil
			}
		}
		for _, n := range c.Mesh.Names() {
			if got := c.Text(n, rows); got != want {
				return fmt.Errorf("%s has %s; orders %v, %w; refusals %+v", n, got, given, err, s.Refusals)
			}
		}
		return nil
	})
}

// An order answers the questions that were shown, and no others.
func TestAChoiceAnswersTheQuestionsOfATable(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newUsers(t, config.MergeDuplicates)
	c.twoUsers(1, "a")
	first := c.choice("public.users", 1)
	c.twoUsers(3, "b")
	both := c.choice("public.users", 2)
	if _, err := c.steer("n3", api.Keep, api.SteerRequest{Node: "n1", Choice: first}); err == nil || !strings.Contains(err.Error(), "have changed") {
		t.Fatalf("an outdated choice: %v", err)
	}
	c.mustSteer("n3", api.Pause, api.SteerRequest{})
	c.Eventually("the pause refuses the choice", func() error {
		if _, err := c.steer("n3", api.Keep, api.SteerRequest{Node: "n1", Choice: both}); err == nil || !strings.Contains(err.Error(), "paused") {
			return fmt.Errorf("the answer is %w", err)
		}
		return nil
	})
	c.mustSteer("n3", api.Resume, api.SteerRequest{})
	c.keepsFirst("(1,a,n1)(3,b,n1)(1,1)(2,1)(3,3)(4,3)")
}

func TestAChoiceRestartsStoppedLinks(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newUsers(t, config.StopAtDuplicates)
	c.twoUsers(1, "a")
	c.choice("", 1)
	c.keepsFirst("(1,a,n1)(1,1)(2,1)")
}
