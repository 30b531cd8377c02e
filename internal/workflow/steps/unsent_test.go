package steps

import (
	"context"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/planner"
	"healer/postgres/engine"
)

// These tests change rows of the survivors in ways that the lost node n1 hears nothing of. When it is
// back, it differs, until the rows that it is owed are compared.

// away cuts n1 off from what the others write.
func (l lab) away() {
	l.Exec("n1", `alter subscription sub_n1_from_n2 disable`)
	l.Exec("n1", `alter subscription sub_n1_from_n3 disable`)
}

// arrives waits until a node has applied what another has committed.
func (l lab) arrives(ctx context.Context, from, to string) {
	l.Must(l.engine.Barrier(ctx, []engine.Pair{{From: from, To: to}}))
}

// back has n1 receive what the others have written: all of n2 before anything of n3.
func (l lab) back(ctx context.Context) {
	for _, from := range []string{"n2", "n3"} {
		l.Exec("n1", `alter subscription sub_n1_from_`+from+` enable`)
		l.arrives(ctx, from, "n1")
	}
}

// have checks the rows of a node.
func (l lab) have(ctx context.Context, t *testing.T, node, want string) {
	t.Helper()
	got, err := localpg.Value[string](ctx, l.Mesh.Node(node), `select string_agg(id || v, ' ' order by id) from t`)
	l.Must(err)
	if got != want {
		t.Errorf("%s has %q, want %q", node, got, want)
	}
}

// compareOwed compares what n1 is owed now that it is back. That must be some rows, and not all.
func (l lab) compareOwed(ctx context.Context, t *testing.T, rows int64) {
	t.Helper()
	r := l.run()
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n1", Survivors: []string{"n2", "n3"}, Readers: []string{"n2", "n3"}}
	if done, said, err := r.checkCompare(ctx, p, planner.Step{}); err != nil || done {
		t.Fatalf("n1 counts as equal: %s (%v)", said, err)
	}
	res, err := r.applyCompare(ctx, p, planner.Step{})
	l.Must(err)
	if got := res.Figures[executor.FigureCompared]; got != rows {
		t.Errorf("%s: want %d rows", res.Evidence, rows)
	}
	l.Must(r.Close(ctx))
	l.nothingOwed(ctx, t)
}

// n3 has changed a row that n2 had deleted, and fails at n2's new one. Its row is removed, and so the
// survivors are equal, without any repair. But n1 gets n3's change, and keeps it.
func TestRowsRemovedForWorkersAreOwed(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.away()
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)
	l.Exec("n1", `insert into t select i, 'n1' from generate_series(1, 2) i`)
	l.arrives(ctx, "n1", "n2")
	l.Exec("n2", `delete from t where id = 1`)
	l.arrives(ctx, "n2", "n3")
	l.Exec("n3", `alter subscription sub_n3_from_n1 enable`)
	l.arrives(ctx, "n1", "n3")
	l.Exec("n3", `with u as (update t set v = 'n3' where id = 1) insert into t values (3, 'n3')`)
	l.arrives(ctx, "n3", "n2")
	l.Exec("n2", `insert into t values (1, 'n2')`)

	r := l.run("n1")
	r.obs = l.engine.ObserveAll(ctx, "n1")
	p := planner.Plan{Cluster: "app", Kind: planner.Recovery, Node: "n1", Survivors: []string{"n2", "n3"}}
	removed := 0
	l.Must(r.barrier(p, nil, &removed)(ctx))
	if removed != 1 {
		t.Errorf("%d rows were removed, want the one that n2 writes anew", removed)
	}
	res, err := r.applyVerify(ctx, p, planner.Step{})
	l.Must(err)
	if res.Figures[executor.FigureRepaired] != 0 {
		t.Errorf("%s: want none, for a repair leaves marks in any case", res.Evidence)
	}
	l.Must(r.Close(ctx))

	l.back(ctx)
	l.have(ctx, t, "n1", "1n3 2n1 3n3")
	l.compareOwed(ctx, t, 1)
	for _, n := range l.Mesh.Names() {
		l.have(ctx, t, n, "1n2 2n1 3n3")
	}
}

// n1 has written over a change of n2 that it had not received. The rows of its gap are carried to n2, and
// n1's wins. But n1 gets n2's change afterwards.
func TestRowsCarriedAreOwed(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.Exec("n1", `insert into t select i, 'n1' from generate_series(1, 3) i`)
	l.arrives(ctx, "n1", "n2")
	l.arrives(ctx, "n1", "n3")
	l.away()
	l.Exec("n2", `alter subscription sub_n2_from_n1 disable`)
	l.Exec("n2", `update t set v = 'n2' where id = 1`)
	l.arrives(ctx, "n2", "n3")
	l.Exec("n1", `update t set v = 'later' where id = 1`)
	l.arrives(ctx, "n1", "n3")
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)

	r := l.run("n1")
	r.obs = l.engine.ObserveAll(ctx, "n1")
	_, behind, err := r.seen(planner.Plan{Node: "n1"}, "n2")
	l.Must(err)
	_, ahead, err := r.seen(planner.Plan{Node: "n1"}, "n3")
	l.Must(err)
	p := planner.Plan{
		Cluster: "app", Kind: planner.Recovery, Node: "n1", Survivors: []string{"n2", "n3"}, Watermark: ahead.Progress,
		Lanes: []planner.Lane{{Source: "n3", Target: "n2", Rows: true, From: behind.Progress, To: ahead.Progress}},
	}
	_, err = r.applyRows(ctx, p, planner.Step{Node: "n3", Target: "n2"})
	l.Must(err)
	l.Must(l.engine.UnmarkGap(ctx, "n2", "n1", p.Watermark))
	l.Must(r.Close(ctx))
	l.have(ctx, t, "n2", "1later 2n1 3n1")

	l.back(ctx)
	l.have(ctx, t, "n1", "1n2 2n1 3n1")
	for _, n := range []string{"n2", "n3"} {
		l.Exec(n, `alter subscription sub_`+n+`_from_n1 enable`)
	}
	l.compareOwed(ctx, t, 1)
	for _, n := range l.Mesh.Names() {
		l.have(ctx, t, n, "1later 2n1 3n1")
	}
}
