package rejoin

import (
	"context"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/data/compare/rowsync"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A node is taken back although its gap was never carried. Meanwhile n3 has changed these rows, and
// n1 has received that. So all rows are compared.
func TestTakenBackWithItsGapOpen(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n1", `insert into t values (4, 'old')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n3"))
	l.Exec("n1", `alter subscription sub_n1_from_n2 disable`)
	l.Exec("n2", `insert into t values (1, 'n2'), (2, 'n2'), (3, 'n2')`)
	l.Exec("n2", `update t set v = 'n2' where id = 4`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n2", "n3"))
	l.Exec("n3", `delete from t where id in (1, 3)`)
	l.Exec("n3", `insert into t values (1, 'n3')`)
	l.Exec("n3", `update t set v = 'n3' where id in (2, 4)`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n3", "n1"))
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n3", "n2"))

	r := newRun(ctx, l)
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: []string{"n1", "n3"}, Readers: []string{"n1", "n3"}}
	for _, n := range r.Observation().Nodes {
		if sub, reads := n.From("n2"); reads {
			p.Watermark = max(p.Watermark, sub.Progress)
		}
	}
	for _, name := range p.Survivors {
		n, _ := r.Observation().Node(name)
		l.Must(r.markOwnComparison(ctx, p, n))
	}
	l.Exec("n1", `alter subscription sub_n1_from_n2 enable`)
	for _, name := range p.Survivors {
		l.Must(r.drain(ctx, p, name))
	}
	var pending []topology.Owed
	for _, n := range l.Engine.ObserveAll(ctx).Nodes {
		pending = append(pending, n.OwedTo("n2")...)
	}
	if len(pending) != 1 || pending[0].Origin != "n2" {
		t.Errorf("%+v are pending, want n2's own, on n1", pending)
	}
	_, err := r.applyCompare(ctx, p, planner.Step{})
	l.Must(err)
	for _, n := range []string{"n1", "n2", "n3"} {
		got, err := localpg.Value[string](ctx, l.Mesh.Node(n), `select string_agg(id || v, ' ' order by id) from t`)
		l.Must(err)
		if want := "1n3 2n3 4n3"; got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
		if left := l.Engine.Observe(ctx, n).Owed; len(left) > 0 {
			t.Errorf("%s is left with %+v", n, left)
		}
	}
	l.Must(r.Close(ctx))
}

// A node deletes an old version of a row before its gap brings the next one, which the others
// remove when they receive the deletion. Although the gap's origin stays away, the row is deleted.
func TestDeletedBeforeTheGapBroughtIt(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n1", `insert into t values (1, 'old'), (2, 'old')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n3"))
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)
	l.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.Exec("n1", `delete from t; insert into t values (1, 'new'), (2, 'new')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Exec("n3", `delete from t`)
	l.Exec("n3", `alter subscription sub_n3_from_n1 enable`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n3"))
	for _, n := range []string{"n2", "n3"} {
		l.Exec(n, `alter subscription sub_`+n+`_from_n1 disable`)
	}
	l.Exec("n2", `alter subscription sub_n2_from_n3 enable`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n3", "n2"))
	l.Must(l.Engine.Owe(ctx, "n2", "n3", "n1"))

	r := newRun(ctx, l, "n1")
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n3", Survivors: []string{"n2"}}
	res, err := r.applyCompare(ctx, p, planner.Step{})
	l.Must(err)
	if res.Figures[executor.FigureRepaired] != 2 {
		t.Errorf("%s: want two rows repaired", res.Evidence)
	}
	for _, n := range []string{"n2", "n3"} {
		got, err := localpg.Value[int64](ctx, l.Mesh.Node(n), `select count(*) from t`)
		l.Must(err)
		if got != 0 {
			t.Errorf("%s has %d rows, want none", n, got)
		}
	}
	l.Must(r.Close(ctx))
}

// n2 was subscribed to n3 anew, and has missed that n3 deleted a row of n1. The logs of the others
// show it.
func TestMissedDeletionsAreCaughtUp(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n1", `insert into t values (1, 'n1'), (2, 'n1')`)
	for _, n := range []string{"n2", "n3"} {
		l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", n))
	}
	l.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.Exec("n3", `delete from t where id = 1`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n3", "n1"))
	end, err := localpg.Value[string](ctx, l.Mesh.Node("n3"), `select pg_current_wal_flush_lsn()::text`)
	l.Must(err)
	pgtest.Eventually(t, time.Minute, "the worker keeps its origin", func() error {
		_, err := l.Mesh.Node("n2").Exec(ctx, `select pg_replication_origin_advance('pg_' || oid, '`+end+`') from pg_subscription where subname = 'sub_n2_from_n3'`)
		return err
	})
	l.Exec("n2", `alter subscription sub_n2_from_n3 enable`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n3", "n2"))

	l.Must(l.Engine.Owe(ctx, "n1", "n2", "n3"))
	r := newRun(ctx, l)
	_, err = r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: []string{"n1", "n3"}, Readers: []string{"n1", "n3"}}, planner.Step{})
	l.Must(err)
	l.Must(r.Close(ctx))
	for _, n := range l.Mesh.Names() {
		l.Have(ctx, t, n, "2n1")
	}
}

// Rows that a comparison copied to n2 would stop its new subscription, which reads them from the old slot.
func TestNothingIsCopiedAheadOfAKeptSlot(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.Exec("n2", `alter subscription sub_n2_from_n3 set (slot_name = none)`)
	l.Exec("n2", `drop subscription sub_n2_from_n3`)
	l.Exec("n3", `select pg_terminate_backend(active_pid, 10000) from pg_replication_slots where slot_name = 'sub_n2_from_n3'`)
	l.Exec("n3", `insert into t values (1, 'n3')`)
	l.Must(l.Engine.Owe(ctx, "n1", "n3", "n3"))

	r := newRun(ctx, l)
	defer r.Close(ctx)
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n3", Survivors: []string{"n1", "n2"}}
	if _, err := r.applyCompare(ctx, p, planner.Step{}); !postgres.Is(err, string(planner.ComparisonWaits)) {
		t.Errorf("the comparison ends with %v, want it to wait", err)
	}
	repair := rowsync.Mode{Permit: r.Repair, Options: rowsync.Options{Repair: true}}
	if _, err := rowsync.Run(ctx, r.Group("n1", "n2", "n3"), rowsync.All(), repair); !postgres.Is(err, string(planner.ComparisonWaits)) {
		t.Errorf("any other repair ends with %v, want it to wait", err)
	}
	if rows := l.Text("n2", `select count(*)::text from t`); rows != "0" {
		t.Errorf("%s rows were copied", rows)
	}

	l.Exec("n3", `select pg_drop_replication_slot('sub_n2_from_n3')`)
	_, err := r.applyCompare(ctx, p, planner.Step{})
	l.Must(err)
	if rows := l.Text("n2", `select count(*)::text from t`); rows != "1" {
		t.Errorf("n2 has %s rows once the slot is gone, want 1", rows)
	}
}
