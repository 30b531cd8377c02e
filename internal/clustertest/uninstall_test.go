package clustertest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// uninstalled is the output of `healer uninstall -o json`.
type uninstalled struct {
	Done    bool     `json:"done"`
	Running []string `json:"running_agents"`
	Unread  []string `json:"unread_nodes"`
	Removed []struct{ Node, Kind, Name string }
	Left    []struct {
		Node, Kind, Name string
		ByHand           string `json:"by_hand"`
	}
}

// uninstall must succeed.
func (c *cluster) uninstall(args ...string) uninstalled {
	c.Helper()
	code, said := c.command(append([]string{"uninstall", "-o", "json"}, args...)...)
	var out uninstalled
	if err := json.Unmarshal([]byte(said), &out); code != 0 || err != nil {
		c.Fatalf("uninstall %v ended with %d, %v:\n%s", args, code, err, said)
	}
	return out
}

// uninstallFails must fail with these words and change nothing.
func (c *cluster) uninstallFails(words string, args ...string) {
	c.Helper()
	before := c.ours()
	code, said := c.command(append([]string{"uninstall", "--yes"}, args...)...)
	if code != 1 || !strings.Contains(said, words) || !strings.Contains(said, "hint: ") {
		c.Errorf("uninstall ended with %d, want 1 and %q:\n%s", code, words, said)
	}
	if after := c.ours(); after != before {
		c.Errorf("a refused uninstall has changed something:\n%s\n%s", before, after)
	}
}

// ours are Healer's objects on the nodes that answer, as SQL shows them, and the disabled
// subscriptions.
func (c *cluster) ours() string {
	c.Helper()
	var all []string
	for _, s := range c.Mesh.Nodes() {
		if !s.Running() {
			continue
		}
		all = append(all, s.Name()+": "+c.Text(s.Name(), `SELECT concat_ws(' ',
			(SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots WHERE slot_name LIKE 'spock%' OR slot_name LIKE 'healer%'),
			(SELECT string_agg(pubname, ' ' ORDER BY pubname) FROM pg_publication WHERE pubname LIKE 'healer%'),
			(SELECT string_agg(roname, ' ' ORDER BY roname) FROM pg_replication_origin WHERE roname LIKE 'healer:%'),
			(SELECT string_agg('disabled ' || subname, ' ' ORDER BY subname) FROM pg_subscription WHERE NOT subenabled))`))
	}
	return strings.Join(all, "\n")
}

// Uninstall removes everything that Healer has made, and nothing else, once that is safe. Until
// then it is refused, and nothing changes.
func TestUninstall(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Tables: []string{"account", "entry"}}, nil)
	// Then Healer needs its own publication there.
	c.Exec("n2", `ALTER PUBLICATION `+c.Text("n2", `SELECT pubname::text FROM pg_publication`)+` DROP TABLE entry`)
	c.startAll()
	c.Exec("n2", `SELECT pg_create_logical_replication_slot('of_somebody', 'pgoutput')`)
	c.Exec("n2", `CREATE PUBLICATION healers_own_idea FOR TABLE account`)
	c.Exec("n3", `SELECT pg_replication_origin_create('of_somebody')`)
	c.uninstallFails("agents are still running: n1, n2, n3")

	c.lag(20)
	if err := c.Mesh.Kill(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n3", "n1", "n2", "n3")
	for _, n := range c.Mesh.Names() {
		if err := c.stop(n); err != nil {
			t.Error(err)
		}
	}
	c.uninstallFails("the others are fenced off from n1, which does not answer")
	forced := c.uninstall("--force", "--dry-run")
	byHand := 0
	for _, l := range forced.Left {
		if l.Kind == "subscription" && strings.Contains(l.ByHand, " ENABLE") && strings.Contains(l.ByHand, "DROP SUBSCRIPTION") {
			byHand++
		}
	}
	backlogs := 0
	for _, r := range forced.Removed {
		backlogs += strings.Count(r.Name, "=@") // no recovery waits for these marks
		if r.Kind == "fence" {
			t.Errorf("forced, it reads from a node that is not there: %+v", r)
		}
	}
	if byHand != 2 || len(forced.Removed)-backlogs != 11 { // six slots, a publication, four marks
		t.Errorf("forced: %+v", forced)
	}
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	// It came back as it was, but a mark says otherwise.
	system := c.Text("n1", `SELECT system_identifier::text FROM pg_control_system()`)
	bar := "healer:bar:app:n1:behind_watermark:" + system + ":1"
	c.Exec("n3", `SELECT pg_replication_origin_create($1)`, bar)
	c.uninstallFails("behind_watermark")
	c.Exec("n3", `SELECT pg_replication_origin_drop($1)`, bar)

	before := c.ours()
	if !strings.Contains(before, " healer healers_own_idea ") {
		t.Errorf("Healer has no publication of its own:\n%s", before)
	}
	plan := c.uninstall("--dry-run")
	if plan.Done || len(plan.Removed) < 8 || c.ours() != before {
		t.Errorf("dry run: %+v", plan)
	}
	done := c.uninstall("--yes")
	if !done.Done || fmt.Sprint(done.Removed) != fmt.Sprint(plan.Removed) || done.Removed[0].Kind != "fence" {
		t.Errorf("done is %+v, planned was %+v", done, plan)
	}
	if left := c.ours(); left != "n1: \nn2: healers_own_idea\nn3: " {
		t.Errorf("of Healer's is left:\n%s", left)
	}
	if got := pgtest.Value[int64](c.Lab, "n2", `SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'of_somebody'`) +
		pgtest.Value[int64](c.Lab, "n3", `SELECT count(*) FROM pg_replication_origin WHERE roname = 'of_somebody'`); got != 2 {
		t.Error("another publication is gone")
	}
	// The mesh replicates without Healer, in all directions.
	for i, n := range c.Mesh.Names() {
		c.Exec(n, `INSERT INTO account VALUES ($1, 'after', 1)`, 90001+i)
	}
	c.Eventually("all have what each has written", func() error {
		for _, n := range c.Mesh.Names() {
			if c.rows(n) != c.rows("n1") {
				return fmt.Errorf("%s and n1 differ", n)
			}
		}
		return nil
	})
	if again := c.uninstall("--yes"); len(again.Removed) != 0 || !again.Done {
		t.Errorf("again: %+v", again)
	}
}
