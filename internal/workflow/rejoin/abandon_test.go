package rejoin

import (
	"fmt"
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/topology"
)

// stuckGap is one transaction of n1 that n2 and n3 have missed.
type stuckGap struct {
	*deposed
	from, to topology.LSN
	// at is its commit timestamp.
	at string
}

func fencedOff(t *testing.T) *stuckGap {
	g := &stuckGap{deposed: withRows(t, false)}
	g.from = g.fence("n3", "n1")
	g.fence("n2", "n1")
	g.becomes("n1", `select count(*) from pg_replication_slots where active`, "0")
	return g
}

// commit runs the transaction on n1.
func (g *stuckGap) commit(sql string) {
	xid := g.Text("n1", sql+` returning xmin::text`)
	g.at = g.Text("n1", `select pg_xact_commit_timestamp('`+xid+`')::text`)
	var err error
	g.to, err = topology.ParseLSN(g.Text("n1", `select max(lsn)::text from pg_logical_slot_peek_binary_changes(
		'sub_n3_from_n1', null, null, 'proto_version', '1', 'publication_names', 'mesh', 'origin', 'none')`))
	g.Must(err)
}

// replay runs SQL on a laggard in place of the transaction, and ends with a commit or a rollback.
func (g *stuckGap) replay(laggard, sql, end string) {
	g.Exec(laggard, fmt.Sprintf(`begin;
		select pg_replication_origin_session_setup('pg_' || oid) from pg_subscription where not subenabled;
		%s; select pg_replication_origin_xact_setup('%s', '%s'); %s;
		select pg_replication_origin_session_reset()`, sql, g.to, g.at, end))
}

func (g *stuckGap) abandon(laggard string, policy conflict.Resolution) {
	readers := []string{"n2", "n3"}
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n1", Survivors: readers, Readers: readers}
	_, err := g.Engine.MarkGap(g.ctx, laggard, "n1", g.from, g.to)
	g.Must(err)
	g.policy = policy
	r := g.newRun()
	_, err = r.applyRelease(g.ctx, p, planner.Step{Node: laggard, Target: laggard})
	g.Must(err, r.Close(g.ctx))
}

// An abort follows the last replayed commit on both laggards, but only on n3 was it the replay's. The table has no
// key, so a transaction that is applied twice shows.
func TestAbandonedGapHasItsLastTransactionOnce(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const last = `insert into note values ('last')`
	g := fencedOff(t)
	g.commit(last)
	g.replay("n2", last, "commit")
	g.replay("n3", last, "rollback")
	g.Exec("n2", `begin; insert into note values ('of a client'); rollback`)

	g.abandon("n2", conflict.LastUpdateWins)
	g.abandon("n3", conflict.LastUpdateWins)
	g.have(`select body from note where body <> 'old'`, "last")
}

func TestAbandonedGapRemovesADuplicateOnlyIfThePolicyAllows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for policy, want := range map[conflict.Resolution]string{conflict.Stop: "30", conflict.LastUpdateWins: "10"} {
		t.Run(string(policy), func(t *testing.T) {
			t.Parallel()
			g := fencedOff(t)
			g.Exec("n1", `alter subscription sub_n1_from_n3 disable`)
			g.becomes("n3", `select count(*) from pg_replication_slots where active`, "1")
			g.Exec("n3", `insert into person values (30, 'dee')`)
			g.commit(`insert into person values (10, 'dee')`)
			g.replay("n3", `select pg_current_xact_id()`, "rollback")

			g.abandon("n3", policy)
			if got := g.Text("n3", `select id::text from person where name = 'dee'`); got != want {
				t.Errorf("person %s has the name, want %s", got, want)
			}
		})
	}
}
