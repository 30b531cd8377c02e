package rejoin

import (
	"fmt"
	"testing"

	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/topology"
)

// An abort follows the last replayed commit on both laggards, but only on n3 was it the replay's. The table has no
// key, so a transaction that is applied twice shows.
func TestAbandonedGapHasItsLastTransactionOnce(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := withRows(t, false)
	from := d.fence("n3", "n1")
	d.fence("n2", "n1")
	d.becomes("n1", `select count(*) from pg_replication_slots where active`, "0")
	d.Exec("n1", `insert into note values ('last')`)
	to, err := topology.ParseLSN(d.Text("n1", `select max(lsn)::text from pg_logical_slot_peek_binary_changes(
		'sub_n3_from_n1', null, null, 'proto_version', '1', 'publication_names', 'mesh')`))
	d.Must(err)
	at := d.Text("n1", `select pg_xact_commit_timestamp(xmin)::text from note where body = 'last'`)
	for laggard, end := range map[string]string{"n2": "commit", "n3": "rollback"} {
		d.Exec(laggard, fmt.Sprintf(`begin;
			select pg_replication_origin_session_setup('pg_' || oid) from pg_subscription where not subenabled;
			insert into note values ('last'); select pg_replication_origin_xact_setup('%s', '%s'); %s;
			select pg_replication_origin_session_reset()`, to, at, end))
	}
	d.Exec("n2", `begin; insert into note values ('of a client'); rollback`)

	readers := []string{"n2", "n3"}
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n1", Survivors: readers, Readers: readers}
	for _, laggard := range readers {
		_, err := d.Engine.MarkGap(d.ctx, laggard, "n1", from, to)
		d.Must(err)
		r := d.newRun()
		_, err = r.applyRelease(d.ctx, p, planner.Step{Node: laggard, Target: laggard})
		d.Must(err, r.Close(d.ctx))
	}
	d.have(`select body from note where body <> 'old'`, "last")
}
