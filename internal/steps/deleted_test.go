package steps

import (
	"context"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
)

// A node deletes an old version of a row before its gap brings the next one, which the others
// remove when they receive the deletion. Although the gap's origin stays away, the row is deleted.
func TestDeletedBeforeTheGapBroughtIt(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.exec("n1", `insert into t values (1, 'old'), (2, 'old')`)
	l.must(l.mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.must(l.mesh.WaitCaughtUp(ctx, "n1", "n3"))
	l.exec("n3", `alter subscription sub_n3_from_n1 disable`)
	l.exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.exec("n1", `delete from t; insert into t values (1, 'new'), (2, 'new')`)
	l.must(l.mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.exec("n3", `delete from t`)
	l.exec("n3", `alter subscription sub_n3_from_n1 enable`)
	l.must(l.mesh.WaitCaughtUp(ctx, "n1", "n3"))
	for _, n := range []string{"n2", "n3"} {
		l.exec(n, `alter subscription sub_`+n+`_from_n1 disable`)
	}
	l.exec("n2", `alter subscription sub_n2_from_n3 enable`)
	l.must(l.mesh.WaitCaughtUp(ctx, "n3", "n2"))
	l.must(l.engine.Owe(ctx, "n2", "n3", "n1"))

	r := l.run("n1")
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n3", Survivors: []string{"n2"}}
	res, err := r.applyCompare(ctx, p, planner.Step{})
	l.must(err)
	if res.Figures[executor.FigureRepaired] != 2 {
		t.Errorf("%s: want two rows repaired", res.Evidence)
	}
	for _, n := range []string{"n2", "n3"} {
		got, err := localpg.Value[int64](ctx, l.mesh.Node(n), `select count(*) from t`)
		l.must(err)
		if got != 0 {
			t.Errorf("%s has %d rows, want none", n, got)
		}
	}
	l.must(r.Close(ctx))
}

// n2 was subscribed to n3 anew, and has missed that n3 deleted a row of n1. The logs of the others
// show it.
func TestMissedDeletionsAreCaughtUp(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.exec("n1", `insert into t values (1, 'n1'), (2, 'n1')`)
	for _, n := range []string{"n2", "n3"} {
		l.must(l.mesh.WaitCaughtUp(ctx, "n1", n))
	}
	l.exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.exec("n3", `delete from t where id = 1`)
	l.must(l.mesh.WaitCaughtUp(ctx, "n3", "n1"))
	end, err := localpg.Value[string](ctx, l.mesh.Node("n3"), `select pg_current_wal_flush_lsn()::text`)
	l.must(err)
	pgtest.Eventually(t, time.Minute, "the worker keeps its origin", func() error {
		_, err := l.mesh.Node("n2").Exec(ctx, `select pg_replication_origin_advance('pg_' || oid, '`+end+`') from pg_subscription where subname = 'sub_n2_from_n3'`)
		return err
	})
	l.exec("n2", `alter subscription sub_n2_from_n3 enable`)
	l.must(l.mesh.WaitCaughtUp(ctx, "n3", "n2"))

	l.must(l.engine.Owe(ctx, "n1", "n2", "n3"))
	r := l.run()
	_, err = r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: []string{"n1", "n3"}, Readers: []string{"n1", "n3"}}, planner.Step{})
	l.must(err)
	l.must(r.Close(ctx))
	for _, n := range l.mesh.Names() {
		l.have(ctx, t, n, "2n1")
	}
}
