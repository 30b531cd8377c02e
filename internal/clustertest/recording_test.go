package clustertest

import (
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

func TestUnrecordedColumnLeavesASuccessor(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := storingCluster(t)
	release := c.holdBack()
	c.Must(<-c.commit("n1", "INSERT INTO log VALUES (1)"))
	done := c.commit("n1", "SET LOCAL healer.record_ddl = off; ALTER TABLE log ADD m int; INSERT INTO log VALUES (2, 2)")
	c.selects(waitingCommits, "1", "n1")
	end := c.Text("n1", "SELECT pg_current_wal_flush_lsn()::text")
	c.selects(receivers+" AND sent_lsn >= '"+end+"'", "2", "n1")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	release()
	if err := <-done; err == nil {
		t.Error("a commit was acknowledged that no other node can apply")
	}
	c.selects("SELECT sum(n) FROM log", "1", c.oneOf("n2", "n3"))
}

func TestNothingIsPromisedWhileDDLIsNotRecorded(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := storingCluster(t)
	c.Exec("n3", "SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
	c.selects(receivers, "0", "n1")
	c.Must(c.Mesh.Kill(t.Context(), "n1")) // at once, so that no agent gets to observe it again
	if got := c.recovered("n2", "n1"); got.AcknowledgedKept {
		t.Error("the recovery says that all acknowledged commits are kept")
	}
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.statusHas("n1: migrations are not recorded", "n3/debezium", "(ddl_unrecorded)")
	c.Exec("n3", "SELECT pg_drop_replication_slot('debezium')")
	c.statusHas()
}
