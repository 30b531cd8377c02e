package clustertest

import (
	"errors"
	"net/http"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

const balances = "SELECT string_agg(balance::text, ' ' ORDER BY id) FROM wallet"

// writersCluster takes writes on all nodes under commit: quorum. Only with the event triggers does it have receivers.
func writersCluster(t *testing.T, triggers bool) *cluster {
	t.Helper()
	const schema = `CREATE TABLE wallet (id int PRIMARY KEY, balance int, name text UNIQUE);
		INSERT INTO wallet SELECT g, 1000 FROM generate_series(1, 3) g`
	c := newCluster(t, localpg.Options{Links: true, Schema: []string{schema}}, nil)
	c.cfg.Profile, c.cfg.Commit = config.HandsOff, config.CommitQuorum
	c.cfg.Schema = config.Schema{Heal: config.HealSchema, Triggers: triggers}
	c.startAll()
	c.selects("SELECT count(*) >= 2 FROM pg_stat_replication WHERE sync_state = 'quorum'", "true")
	if triggers {
		c.selects("SELECT healer_ddl.active()", "true")
		c.selects(receivers, "2")
	}
	c.statusHas()
	return c
}

func TestTenantMovesAndComesHome(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := writersCluster(t, true)
	reader, err := c.Mesh.Node("n2").Connect(t.Context())
	c.Must(err, reader.PgConn().Exec(t.Context(), "BEGIN; LOCK wallet IN SHARE MODE").Close())
	release := c.holdBack()
	c.Must(<-c.commit("n1", "UPDATE wallet SET balance = balance + (ARRAY[-100, 100])[id] WHERE id < 3"))
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	release()

	c.answersWith("n2", "/writable", http.StatusServiceUnavailable, "missing transactions from n1")
	c.Must(reader.Close(t.Context()))
	c.passes("n2", "/writable")
	c.Must(<-c.commit("n2", "UPDATE wallet SET balance = balance + (ARRAY[0, -10, 10])[id] WHERE id > 1"))
	c.selects(balances, "900 1090 1010", "n2", "n3")

	// To the others, a commit that n1 makes before it has rejoined is one that it had not sent.
	c.stopAll()
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.script("n1", "SET synchronous_commit = local; UPDATE wallet SET balance = balance + (ARRAY[-1, 1])[id] WHERE id < 3")
	c.startAll()
	c.passes("n1", "/writable")
	c.statusHas()
	c.selects(balances, "900 1090 1010")
}

func TestStoredCommitsAreAppliedPastADuplicate(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := writersCluster(t, true)
	release := c.holdBack()
	c.Mesh.Link("n2", "n1").Cut()
	c.Must(<-c.commit("n1", "INSERT INTO wallet VALUES (4, 4, 'twice')"))
	c.Must(<-c.commit("n1", "UPDATE wallet SET balance = 1 WHERE id = 1"))
	c.Must(<-c.commit("n2", "INSERT INTO wallet VALUES (5, 5, 'twice')"))
	c.selects(balances, "1000 1000 1000 5", "n3")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	release()
	c.selects(balances, "1 1000 1000 5", "n2", "n3")
	c.passes("n2", "/writable")
}

func TestDeadlockAcrossServersEnds(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := writersCluster(t, false)
	ended := make(chan error, 3)
	var commits []func()
	for _, n := range c.Mesh.Nodes() {
		conn, err := n.Connect(t.Context())
		c.Must(err, conn.PgConn().Exec(t.Context(), "BEGIN; SET LOCAL synchronous_commit = on; UPDATE wallet SET balance = 1").Close())
		commits = append(commits, func() {
			defer conn.Close(t.Context())
			ended <- conn.PgConn().Exec(t.Context(), "COMMIT").Close()
		})
	}
	for _, commit := range commits {
		go commit()
	}
	c.selects(balances, "1 1 1")
	if errors.Join(<-ended, <-ended, <-ended) == nil {
		t.Error("all three commits were acknowledged, although none could be applied")
	}
	c.Must(<-c.commit("n1", "UPDATE wallet SET balance = 2"))
}

// During a pause no recovery begins, so the survivors' agents are certain to fence the writer first.
func TestRecoveryIsReportedIfTheStoresLeaveItNothingToDo(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := writersCluster(t, true)
	c.mustSteer("n2", api.Pause, api.SteerRequest{})
	release := c.holdBack()
	c.Must(<-c.commit("n1", "UPDATE wallet SET balance = 1"))
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	release()
	c.selects(balances, "1 1 1", "n2", "n3")
	c.mustSteer("n2", api.Resume, api.SteerRequest{})
	c.Eventually("the recovery is reported", func() error {
		_, err := c.past("n2", events.RecoveryVerified)
		return err
	})
}

func TestStoredCommitsObeyTheConflictPolicy(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := writersCluster(t, true)
	c.stopAll()
	c.cfg.Recovery.Conflicts = config.StopAtConflict
	c.startAll()
	c.selects(receivers, "2")
	release := c.holdBack()
	c.Mesh.Link("n2", "n1").Cut()
	c.Must(<-c.commit("n2", "INSERT INTO wallet VALUES (4, 2)"))
	c.Must(<-c.commit("n1", "INSERT INTO wallet VALUES (4, 1)"))
	c.selects(balances, "1000 1000 1000 2", "n3")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	release()
	c.because("n2", "recovery.conflicts")
	c.selects(balances, "1000 1000 1000 2", "n2", "n3")
}

func TestOvertakenTableWithoutAKeyIsReported(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const schema = "CREATE TABLE tally (n int); ALTER TABLE tally REPLICA IDENTITY FULL"
	c := newCluster(t, localpg.Options{Links: true, Schema: []string{schema}}, nil)
	c.cfg.Schema = config.Schema{Heal: config.HealSchema, Triggers: true}
	c.cfg.Verification = repairing()
	c.startAll()
	c.selects("SELECT healer_ddl.active() AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'tally'::regclass)", "true")
	c.statusHas()
	c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", false))
	c.Exec("n1", "INSERT INTO tally VALUES (1)")
	c.selects("TABLE tally", "1", "n2")
	c.Exec("n2", "DELETE FROM tally")
	c.because("n3", "ahead of earlier ones")
	c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", true))
	c.because("n3", "public.tally")
}
