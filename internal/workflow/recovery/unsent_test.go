package recovery

import (
	"context"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/rejoin"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// These tests change rows of the survivors in ways that the lost node n1 hears nothing of. When it is
// back, it differs, until the rows that it is owed are compared.

// away cuts n1 off from what the others write.
func away(l workflowtest.Lab) {
	l.Exec("n1", `alter subscription sub_n1_from_n2 disable`)
	l.Exec("n1", `alter subscription sub_n1_from_n3 disable`)
}

// back has n1 receive what the others have written: all of n2 before anything of n3.
func back(ctx context.Context, l workflowtest.Lab) {
	for _, from := range []string{"n2", "n3"} {
		l.Exec("n1", `alter subscription sub_n1_from_`+from+` enable`)
		l.Arrives(ctx, from, "n1")
	}
}

// compareOwed compares what n1 is owed now that it is back. That must be some rows, and not all.
func compareOwed(ctx context.Context, l workflowtest.Lab, t *testing.T, rows int64) {
	t.Helper()
	gaps, waiter := l.Parts(ctx, l.Engine)
	r := rejoin.New(l.Engine, gaps, waiter, nil)
	compare := r.Handlers()[planner.StepCompare]
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n1", Survivors: []string{"n2", "n3"}, Readers: []string{"n2", "n3"}}
	if done, evidence, err := compare.Check(ctx, p, planner.Step{}); err != nil || done {
		t.Fatalf("n1 counts as equal: %s (%v)", evidence, err)
	}
	res, err := compare.Apply(ctx, p, planner.Step{})
	l.Must(err)
	if got := res.Figures[executor.FigureCompared]; got != rows {
		t.Errorf("%s: want %d rows", res.Evidence, rows)
	}
	l.Must(r.Close(ctx))
	l.NothingOwed(ctx, t)
}

// n3 has changed a row that n2 had deleted, and fails at n2's new one. Its row is removed, and so the
// survivors are equal, without any repair. But n1 gets n3's change, and keeps it.
func TestRowsRemovedForWorkersAreOwed(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	away(l)
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)
	l.Exec("n1", `insert into t select i, 'n1' from generate_series(1, 2) i`)
	l.Arrives(ctx, "n1", "n2")
	l.Exec("n2", `delete from t where id = 1`)
	l.Arrives(ctx, "n2", "n3")
	l.Exec("n3", `alter subscription sub_n3_from_n1 enable`)
	l.Arrives(ctx, "n1", "n3")
	l.Exec("n3", `with u as (update t set v = 'n3' where id = 1) insert into t values (3, 'n3')`)
	l.Arrives(ctx, "n3", "n2")
	l.Exec("n2", `insert into t values (1, 'n2')`)

	r := newRun(ctx, l, "n1")
	p := planner.Plan{Cluster: "app", Kind: planner.Recovery, Node: "n1", Survivors: []string{"n2", "n3"}}
	removed := awaitSurvivors(ctx, l, r, p)
	if removed != 1 {
		t.Errorf("%d rows were removed, want the one that n2 writes anew", removed)
	}
	res, err := r.applyVerify(ctx, p, planner.Step{})
	l.Must(err)
	if res.Figures[executor.FigureRepaired] != 0 {
		t.Errorf("%s: want none, for a repair leaves marks in any case", res.Evidence)
	}
	l.Must(r.Close(ctx))

	back(ctx, l)
	l.Have(ctx, t, "n1", "1n3 2n1 3n3")
	compareOwed(ctx, l, t, 1)
	for _, n := range l.Mesh.Names() {
		l.Have(ctx, t, n, "1n2 2n1 3n3")
	}
}

// n1 has written over a change of n2 that it had not received. The rows of its gap are carried to n2, and
// n1's wins. But n1 gets n2's change afterwards.
func TestRowsCarriedAreOwed(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n1", `insert into t select i, 'n1' from generate_series(1, 3) i`)
	l.Arrives(ctx, "n1", "n2")
	l.Arrives(ctx, "n1", "n3")
	away(l)
	l.Exec("n2", `alter subscription sub_n2_from_n1 disable`)
	l.Exec("n2", `update t set v = 'n2' where id = 1`)
	l.Arrives(ctx, "n2", "n3")
	l.Exec("n1", `update t set v = 'later' where id = 1`)
	l.Arrives(ctx, "n1", "n3")
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)

	r := newRun(ctx, l, "n1")
	_, behind, err := r.Subscription("n2", "n1")
	l.Must(err)
	_, ahead, err := r.Subscription("n3", "n1")
	l.Must(err)
	p := planner.Plan{
		Cluster: "app", Kind: planner.Recovery, Node: "n1", Survivors: []string{"n2", "n3"}, Watermark: ahead.Progress,
		Lanes: []planner.Lane{{Source: "n3", Target: "n2", Rows: true, From: behind.Progress, To: ahead.Progress}},
	}
	_, err = r.applyRows(ctx, p, planner.Step{Node: "n3", Target: "n2"})
	l.Must(err)
	l.Must(l.Engine.UnmarkGap(ctx, "n2", "n1", p.Watermark))
	l.Must(r.Close(ctx))
	l.Have(ctx, t, "n2", "1later 2n1 3n1")

	back(ctx, l)
	l.Have(ctx, t, "n1", "1n2 2n1 3n1")
	for _, n := range []string{"n2", "n3"} {
		l.Exec(n, `alter subscription sub_`+n+`_from_n1 enable`)
	}
	compareOwed(ctx, l, t, 1)
	for _, n := range l.Mesh.Names() {
		l.Have(ctx, t, n, "1later 2n1 3n1")
	}
}

// Nothing shows which survivor is right about a row. That leaves a recovery incomplete, unless the lost node has converted the table.
func TestUnconvertedRowsWaitForTheLostNode(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l := workflowtest.New(ctx, t)
	r := newRun(ctx, l, "n1")
	defer func() { l.Must(r.Close(ctx)) }()
	p := planner.Plan{Cluster: "app", Kind: planner.Recovery, Node: "n1", Survivors: []string{"n2", "n3"}}
	tables := []topology.TableName{{Schema: "public", Name: "t"}}
	report := rowsync.Report{Undecided: 1, Tables: []rowsync.Table{{Table: "public.t", Differing: 1, Undecided: 1}}}
	found := rowsync.Outcome{Undecided: rowsync.Found{Count: 1}, Report: report}
	conversion := mark.Schema{Peer: "n1", Author: "n1", Table: pgtest.Value[uint32](l.Lab, "n3", "SELECT 't'::regclass::oid"), Column: 2}
	l.Exec("n3", "SELECT pg_replication_origin_create("+postgres.Literal(conversion.Name("app"))+")")
	l.Must(r.postponeDiffering(ctx, p, tables, found))
	l.Must(r.unrepaired)
	if len(l.Engine.Observe(ctx, "n2").OwedTo("n1")) != 1 {
		t.Error("the table is not marked for a comparison with n1")
	}
	l.Exec("n3", "SELECT pg_replication_origin_drop("+postgres.Literal(conversion.Name("app"))+")")
	l.Must(r.postponeDiffering(ctx, p, tables, found))
	if !postgres.Is(r.unrepaired, bykey.RowsUndecided) {
		t.Errorf("without a conversion: %v", r.unrepaired)
	}
}
