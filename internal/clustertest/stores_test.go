package clustertest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// storingCluster has n1 as the primary, and both other agents confirm its commits.
func storingCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, localpg.Options{Links: true, Schema: []string{"CREATE TABLE orders (id int PRIMARY KEY, note text); CREATE TABLE log (n int)"}}, nil)
	c.cfg.Commit, c.cfg.Writers, c.cfg.Schema = config.CommitQuorum, config.WritersPrimary, config.Schema{Heal: config.HealSchema, Triggers: true}
	c.startWithPrimary()
	c.selects("SELECT healer_ddl.active()", "true")
	c.selects(receivers, "2", "n1")
	return c
}

// holdBack keeps the commits of n1 from every apply worker, until the returned function is called.
func (c *cluster) holdBack() (release func()) {
	c.Mesh.Link("n1", "n2").Cut()
	c.Mesh.Link("n1", "n3").Cut()
	return func() {
		for _, node := range []string{"n2", "n3"} {
			c.Mesh.Link("n1", node).Sever()
			c.Must(c.Mesh.Link("n1", node).Heal())
		}
	}
}

func TestCommitsThatOnlyAgentsHaveSurviveThePrimary(t *testing.T) {
	t.Parallel()
	c := storingCluster(t)
	reader, err := c.Mesh.Node("n3").Connect(t.Context())
	c.Must(err, reader.PgConn().Exec(t.Context(), "BEGIN; TABLE log").Close())
	defer reader.Close(t.Context())
	release := c.holdBack()
	// These are large enough to be sent before their commits.
	const many = "INSERT INTO orders SELECT i, repeat('x', 500) FROM generate_series(%d, %[1]d + 9999) i; "
	for _, sql := range []string{
		"INSERT INTO log VALUES (1), (1)",
		fmt.Sprintf("BEGIN; "+many+"SAVEPOINT s; ", 1) + fmt.Sprintf(many+"ROLLBACK TO s; COMMIT", 20_000),
		fmt.Sprintf("BEGIN; "+many+"ROLLBACK", 40_000),
		"ALTER TABLE log ADD m int DEFAULT 5; DELETE FROM orders WHERE id = 1",
		"CREATE TABLE paid (id int GENERATED ALWAYS AS IDENTITY (START 7) PRIMARY KEY); INSERT INTO paid DEFAULT VALUES",
		"UPDATE paid SET id = DEFAULT; INSERT INTO log VALUES (2, 6)",
	} {
		c.Must(<-c.commit("n1", sql))
	}
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	release()

	const rows, want = "SELECT concat_ws(' ', count(*), max(id), (TABLE paid), (SELECT sum(n * m) FROM log)) FROM orders", "9999 10000 8 22"
	next := c.oneOf("n2", "n3")
	if got := c.Text(next, rows); got != want {
		t.Errorf("%s serves with %s, want %s", next, got, want)
	}
	c.selects(rows, want, "n2", "n3")
	c.selects(receivers, "1", next)
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.selects(receivers, "2", next)
	c.selects(rows, want)
	c.statusHas()
}

func TestLostStoreIsNotTakenForAnEmptyOne(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := storingCluster(t)
	release := c.holdBack()
	c.Must(<-c.commit("n1", "INSERT INTO log VALUES (1)"))
	c.Must(os.RemoveAll(filepath.Join(c.dirs["n2"], "stores")), os.RemoveAll(filepath.Join(c.dirs["n3"], "stores")), c.Mesh.Kill(t.Context(), "n1"))
	release()
	c.answersWith("n2", "/primary", http.StatusServiceUnavailable, "must apply the commits that it has stored")
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	if next := c.oneOf("n1", "n2", "n3"); c.Text(next, "SELECT count(*)::text FROM log") != "1" {
		t.Errorf("%s serves without the commit", next)
	}
	c.statusHas()
}

func TestCommitsThatLockTheCatalogs(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := storingCluster(t)
	for _, node := range []string{"n3", "n1"} { // a follower, and the primary
		conn, err := c.Mesh.Node(node).Connect(t.Context())
		c.Must(err)
		for _, sql := range []string{"SET synchronous_commit = on", "VACUUM FULL"} {
			c.Must(conn.PgConn().Exec(t.Context(), sql).Close())
		}
		c.Must(conn.Close(t.Context()))
	}
	primary := c.oneOf("n1", "n2", "n3")
	if <-c.commit(primary, "INSERT INTO log VALUES (1); LOCK pg_publication") == nil {
		t.Error("a commit was acknowledged that could not be sent")
	}
	c.Must(<-c.commit(primary, "INSERT INTO log VALUES (2)"))
	c.selects("SELECT sum(n) FROM log", "3")
}
