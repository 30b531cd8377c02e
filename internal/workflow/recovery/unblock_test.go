package recovery

import (
	"context"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
)

// newRun is a run with these nodes lost.
func newRun(ctx context.Context, l workflowtest.Lab, lost ...string) *Run {
	gaps, waiter := l.Parts(ctx, l.Engine, lost...)
	return New(l.Engine, gaps, waiter, Options{})
}

// awaitSurvivors waits for the survivors as a comparison does, and returns how many rows that has removed.
func awaitSurvivors(ctx context.Context, l workflowtest.Lab, r *Run, p planner.Plan) int {
	w := r.waiter.Begin(wait.Options{Nodes: p.Survivors, Unblock: r.unblockScope(p)})
	l.Must(w.Run(ctx, step.Mutual(p.Survivors), nil))
	return w.Removed()
}

// A row that no gap is known to have touched blocks n3. The wait finds it through the failing
// worker, and it is compared afterwards.
func TestWaitReadsWhatAWorkerFailsAt(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	m, must := l.Mesh, l.Must

	l.DeleteBeforeInsert(ctx)

	p := planner.Plan{Cluster: "app", Node: "n1", Survivors: []string{"n2", "n3"}}
	r := newRun(ctx, l, "n1")
	workflowtest.HideProvider(r.Observation(), "n2", "n3")
	removed := awaitSurvivors(ctx, l, r, p)
	if removed != 1 {
		t.Errorf("%d rows were removed, want the one that n2 writes anew", removed)
	}

	// The run ends before it compares the row, and the next run takes it over.
	left := r.waiter.TakeRemoved()
	must(r.Close(ctx))
	r = newRun(ctx, l, "n1")
	r.waiter.Remember(left...)
	res, err := r.applyVerify(ctx, p, planner.Step{})
	must(err)
	if res.Figures[executor.FigureCompared] != 1 || res.Figures[executor.FigureRepaired] != 0 {
		t.Errorf("%v: want that this row was compared, and equal", res.Figures)
	}
	if left := r.waiter.TakeRemoved(); len(left) > 0 {
		t.Errorf("%d sets are left after the comparison", len(left))
	}
	const rows = `select string_agg(id || v, ' ' order by id) from t`
	got, err := localpg.Value[string](ctx, m.Node("n3"), rows)
	must(err)
	if want := "1n2 2n1"; got != want {
		t.Errorf("n3 has %s, want %s", got, want)
	}
	must(r.Close(ctx))
}

// With disable_on_error, PostgreSQL disables the subscription at its worker's first failure, here
// at a row that a gap has brought. The wait removes the row and goes on.
func TestWaitEnablesUnblockedSubscription(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n3", `alter subscription sub_n3_from_n2 set (disable_on_error = true)`)
	l.Engine.ObserveAll(ctx) // it is enabled
	l.DeleteBeforeInsert(ctx, `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)

	p := planner.Plan{Cluster: "app", Node: "n1", Survivors: []string{"n2", "n3"}}
	r := newRun(ctx, l, "n1")
	removed := awaitSurvivors(ctx, l, r, p)
	got, err := localpg.Value[string](ctx, l.Mesh.Node("n3"), `select string_agg(id || v, ' ' order by id) from t`)
	l.Must(err)
	if want := "1n2 2n1"; got != want || removed != 1 {
		t.Errorf("n3 has %s, want %s; %d rows were removed, want 1", got, want, removed)
	}
	l.Must(r.Close(ctx))
}
