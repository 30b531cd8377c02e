package clustertest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// answersWith waits until an endpoint of a node's agent has that status and text.
func (c *cluster) answersWith(node, path string, code int, text string) {
	c.Helper()
	c.Eventually(path+" of "+node, func() error {
		req, err := http.NewRequestWithContext(c.Context(), http.MethodGet, "http://"+c.api(node)+path, http.NoBody)
		c.Must(err)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err == nil && (res.StatusCode != code || !strings.Contains(string(body), text)) {
			err = fmt.Errorf("%d: %s", res.StatusCode, body)
		}
		return err
	})
}

// commit runs SQL as a client of a node, and yields its outcome.
func (c *cluster) commit(node, sql string) <-chan error {
	c.Helper()
	conn, err := c.Mesh.Node(node).Connect(c.Context())
	c.Must(err)
	done := make(chan error, 1)
	go func() {
		defer conn.Close(context.WithoutCancel(c.Context()))
		done <- conn.PgConn().Exec(c.Context(), "SET LOCAL synchronous_commit = on; "+sql).Close()
	}()
	return done
}

const (
	waitingCommits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	confirmers     = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND application_name !~ '^healer_receiver_'"
	receivers      = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND application_name ~ '^healer_receiver_'"
	standbyNames   = "current_setting('synchronous_standby_names')"
)

func TestQuorumCommit(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Commit, c.cfg.Writers, c.cfg.Schema = config.CommitQuorum, config.WritersPrimary, config.Schema{Heal: config.HealSchema, Triggers: true}
	c.startWithPrimary()
	c.selects(confirmers, "2")
	c.selects("SELECT count(*) FROM pg_subscription WHERE subsynccommit = 'local'", "2")
	c.selects("SELECT healer_ddl.active()", "true")
	follow := func(on bool) {
		c.Must(c.Mesh.Follow(t.Context(), "n2", "n1", on), c.Mesh.Follow(t.Context(), "n3", "n1", on))
		if !on {
			c.selects("SELECT count(*) FROM pg_stat_replication WHERE application_name ~ '^healer_receiver_'", "0", "n1")
		}
	}

	// Without a quorum a commit waits, and everything says so. A migration is confirmed like any other.
	follow(false)
	done := c.commit("n1", "CREATE TABLE paid (id int PRIMARY KEY); INSERT INTO paid VALUES (1)")
	c.selects(waitingCommits, "1", "n1")
	c.statusHas("n1: its commits need confirmation from 1 of n2, n3", "(no_quorum)")
	c.answersWith("n1", "/primary", http.StatusServiceUnavailable, "the subscription of n2 is disabled")
	c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", true), <-done)
	c.selects("SELECT count(*) FROM paid", "1", "n3")

	// An operator lets commits go on. The client that waits is not told "committed", and the order can be taken back.
	follow(false)
	done = c.commit("n1", "INSERT INTO paid VALUES (3)")
	c.selects(waitingCommits, "1", "n1")
	c.mustSteer("n2", api.WaiveQuorum, api.SteerRequest{By: "ada"})
	if err := <-done; err == nil {
		t.Error("a commit that waited was acknowledged without a confirmation")
	}
	c.selects(standbyNames, "")
	c.answersWith("n1", "/primary", http.StatusOK, "")
	c.Must(<-c.commit("n1", "INSERT INTO paid VALUES (4)"))
	c.statusHas("the quorum is waived by ada")
	follow(true)
	c.mustSteer("n3", api.RequireQuorum, api.SteerRequest{})
	c.selects(confirmers, "2")
	for _, kind := range []events.Kind{events.QuorumWaived, events.QuorumRequired} {
		_, err := c.past("n1", kind)
		c.Must(err)
	}

	// When the key goes, a client that still waits is not told "committed".
	follow(false)
	done = c.commit("n1", "INSERT INTO paid VALUES (2)")
	c.selects(waitingCommits, "1", "n1")
	c.Must(c.stop("n1"))
	c.cfg = new(*c.cfg)
	c.cfg.Commit = ""
	c.start("n1")
	if err := <-done; err == nil {
		t.Error("a commit was acknowledged that no other node has")
	}
	c.selects(standbyNames, "", "n1")
}

// Two of three servers are lost. The third serves only after two orders, and the operator is told what that may cost.
func TestGoingOnWithTheLastNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Commit, c.cfg.Writers = config.CommitQuorum, config.WritersPrimary
	c.startWithPrimary()
	c.selects(confirmers, "2")
	c.Must(c.Mesh.Kill(t.Context(), "n2"), c.Mesh.Kill(t.Context(), "n1"))
	const awaited = "commits that n1 acknowledged may exist only on n2"
	c.answersWith("n3", "/writable", http.StatusServiceUnavailable, "n1 is down and n2 is down")
	c.answersWith("n2", "/writable", http.StatusServiceUnavailable, "")
	c.Eventually("the status says whom a primary would wait for", func() error {
		if s, err := c.status("n3"); err != nil || !strings.Contains(s.Primary.Why, awaited) {
			return fmt.Errorf("%+v: %w", s.Primary, err)
		}
		return nil
	})
	force := api.SwitchoverRequest{Node: "n3", Force: true}
	if code := c.switchover("n3", force); code != "no_quorum" {
		t.Fatalf("a node whose commits would wait is forced: %q", code)
	}

	c.mustSteer("n3", api.WaiveQuorum, api.SteerRequest{})
	c.answersWith("n3", "/primary", http.StatusServiceUnavailable, "n3 is elected primary, but "+awaited)
	got, err := api.PostSwitchover(t.Context(), api.NewClient(nil), c.api("n3"), apiToken, force)
	if err != nil || !strings.Contains(got.MayLose, awaited) {
		t.Fatalf("%+v: %v", got, err)
	}
	c.answersWith("n3", "/primary", http.StatusOK, "")
	c.Must(<-c.commit("n3", "INSERT INTO account VALUES (1, 'n3', 1)"))
}

// The list follows the members, and leaves with Healer.
func TestQuorumThroughAddDropAndUninstall(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Nodes: 4}, nil)
	c.cfg.Commit = config.CommitQuorum
	four, three := c.cfg, *c.cfg
	three.Nodes = three.Nodes[:3]
	for _, n := range three.Names() {
		c.Exec(n, "DROP SUBSCRIPTION "+localpg.SubscriptionName(n, "n4"))
		c.Exec("n4", "DROP SUBSCRIPTION "+localpg.SubscriptionName("n4", n))
	}
	run := func(args ...string) {
		t.Helper()
		if code, said := c.command(args...); code != 0 {
			t.Fatalf("%v: exit code %d\n%s", args, code, said)
		}
	}
	row := 0
	// waitsFor checks the list of each node, and that a commit is confirmed there.
	waitsFor := func(needed, of string, nodes ...string) {
		t.Helper()
		c.selects("left("+standbyNames+", 5)", "ANY "+needed, nodes...)
		c.selects(confirmers, of, nodes...)
		for _, n := range nodes {
			row++
			c.Must(<-c.commit(n, fmt.Sprintf("INSERT INTO account VALUES (%d, '%s', 1)", row, n)))
		}
	}
	c.cfg = &three
	c.startAll()
	waitsFor("1", "2", three.Names()...)

	c.cfg = four
	run("node", "add", "n4", "--yes")
	c.stopAll()
	c.startAll()
	waitsFor("2", "3", four.Names()...)

	run("node", "rebuild", "n3", "--force", "--wipe", "--yes")
	waitsFor("2", "3", four.Names()...)

	c.Must(c.Mesh.Kill(t.Context(), "n4"), c.stop("n4"))
	// No survivors are named: their subscriptions to n4 are those of node add, which the fixture does not know.
	if got := c.recovered("n1", "n4"); !got.AcknowledgedKept {
		t.Errorf("the recovery does not say that all acknowledged commits are kept: %+v", got.Unsent)
	}
	run("node", "drop", "n4", "--yes")
	waitsFor("1", "2", three.Names()...)

	c.stopAll()
	c.cfg = &three
	run("uninstall", "--yes")
	c.selects(standbyNames, "", three.Names()...)
}
