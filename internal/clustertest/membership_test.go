package clustertest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// ran waits until n3 knows a run of that kind and state, by a command or by an agent.
func (c *cluster) ran(kind, state string, byCommand bool) (found api.Run) {
	c.Helper()
	c.Eventually("the history has a "+kind+" that is "+state, func() error {
		all, err := api.FetchRecoveries(c.Context(), http.DefaultClient, c.api("n3"), "")
		for _, found = range all.Runs {
			if found.Kind == kind && found.State == state && (found.Agent == "healer-node") == byCommand {
				return nil
			}
		}
		return fmt.Errorf("%+v: %w", all.Runs, err)
	})
	return found
}

// shows waits until the status of n3 has these words, and returns it.
func (c *cluster) shows(words string) (text string) {
	c.Helper()
	c.Eventually("the status says "+words, func() error {
		s, err := c.status("n3")
		text = fmt.Sprintf("%+v", s)
		if !strings.Contains(text, words) {
			return fmt.Errorf("%v: %w", s.Reasons, err)
		}
		return nil
	})
	return text
}

// A readmission is steered like a recovery, whether a command or an agent runs it.
func TestReadmissionIsSteered(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Mode, c.cfg.Recovery.Readmit = config.ModeAdvise, config.ReadmitByAgents
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `CREATE UNIQUE INDEX ON account (owner)`)
	}
	c.startAll()
	kinds := c.kinds("n2")
	c.Exec("n1", `INSERT INTO account VALUES (80001, 'before', 1)`)
	c.CaughtUp()
	readmit := []string{"node", "readmit", "n1", "--yes", "--replaced-rows", t.TempDir() + "/replaced"}
	if code, said := c.command(readmit...); code != 0 || !strings.Contains(said, "healer node readmit n1 --force") {
		t.Fatalf("a sound node: exit code %d\n%s", code, said)
	}

	// No slot can be made on n2 during this transaction, so no run gets to its end.
	open, err := c.Mesh.Node("n2").Connect(t.Context())
	c.Must(err)
	defer open.Close(context.Background())
	_, err = open.Exec(t.Context(), `BEGIN; SELECT pg_current_xact_id()`)
	c.Must(err)

	ended := make(chan string, 1)
	go func() { ended <- fmt.Sprint(c.command(append(readmit, "--force")...)) }()
	if text := c.shows("n1: does not replicate from n3 until that node is readmitted"); strings.Contains(text, "not by healer") {
		t.Errorf("the status blames somebody else: %s", text)
	}
	c.mustSteer("n3", api.Cancel, api.SteerRequest{Recovery: c.ran("readmit", api.RecoveryInterrupted, true).ID})
	c.ran("readmit", api.RecoveryCancelled, true)
	if said := <-ended; !strings.HasPrefix(said, "1") || !strings.Contains(said, "cancelled by an operator") {
		t.Errorf("the cancelled command: %s", said)
	}

	c.refused("cancelled", "n3")
	c.mustSteer("n3", api.Ack, api.SteerRequest{Node: "n1"})
	plan := c.refused("mode_advise", "n3")
	c.mustSteer("n3", api.Approve, api.SteerRequest{Recovery: plan.Recovery, Plan: plan.Plan})
	c.ran("readmit", api.RecoveryRunning, false)
	c.mustSteer("n3", api.Cancel, api.SteerRequest{Recovery: plan.Recovery})
	c.ran("readmit", api.RecoveryCancelled, false)
	c.refused("cancelled", "n3")

	c.Must(open.Close(t.Context()))
	c.Exec("n2", `UPDATE account SET owner = 'earlier' WHERE id = 80001`)
	c.Exec("n1", `UPDATE account SET owner = 'later' WHERE id = 80001`)
	c.Exec("n2", `INSERT INTO account VALUES (80002, 'twice', 1)`)
	c.Exec("n1", `INSERT INTO account VALUES (80003, 'twice', 1)`)
	c.mustSteer("n3", api.Ack, api.SteerRequest{Recovery: plan.Recovery})
	for _, n := range c.Mesh.Names() {
		if r := c.refused("choice_needed", n); r.Wait || !strings.Contains(r.Remedy, "--keep") {
			t.Errorf("%s does not ask for the choice: %+v", n, r)
		}
	}

	// The subscriptions of n1 are disabled and lead through proxies: only the agents know where.
	if code, said := c.command("node", "readmit", "n1", "--dry-run", "--keep", "n2"); code != 0 || !strings.Contains(said, "public.account (80003)") {
		t.Errorf("the command of the remedy: exit code %d\n%s", code, said)
	}

	c.Exec("n1", `UPDATE account SET owner = 'once' WHERE id = 80003`)
	c.mustSteer("n3", api.Ack, api.SteerRequest{Node: "n1"})
	c.ran("readmit", api.RecoveryVerified, false)
	c.rejoined("n1")
	c.equal("n1", "n2", "n3")
	c.Eventually("the events tell of it, and of no recovery", func() error {
		got := kinds()
		if !slices.Equal([]int{got[events.NodeRejoined], got[events.RepairSuperseded], got[events.RecoveryCancelled], got[events.RecoveryVerified]}, []int{1, 1, 2, 0}) {
			return fmt.Errorf("%v", got)
		}
		return nil
	})
}

// The agents remember from which slots a node read, although it has lost its subscriptions, and a rebuild
// drops these.
func TestRebuildDropsOldSlots(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	old := localpg.SubscriptionName("n1", "n2")
	for _, sql := range []string{"ALTER SUBSCRIPTION %s DISABLE", "ALTER SUBSCRIPTION %s SET (slot_name = NONE)", "DROP SUBSCRIPTION %s"} {
		c.Exec("n1", fmt.Sprintf(sql, old))
	}
	c.Exec("n2", `SELECT pg_create_logical_replication_slot('of_somebody', 'pgoutput')`)
	c.shows("link_missing") // that takes seconds, so all agents have seen it
	if code, said := c.command("node", "rebuild", "n1", "--yes", "--force", "--wipe"); code != 0 {
		t.Fatalf("exit code %d\n%s", code, said)
	}
	if pgtest.Value[bool](c.Lab, "n2", `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)`, old) {
		t.Errorf("slot %s is left", old)
	}
	c.shows(`slot "of_somebody" is inactive`)
	c.ran("rebuild", api.RecoveryVerified, true)
	c.rejoined("n1")
}
