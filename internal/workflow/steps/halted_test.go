package steps

import (
	"context"
	"errors"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// With disable_on_error, PostgreSQL disables the subscription at its worker's first failure, here
// at a row that a gap has brought. The wait removes the row and goes on.
func TestWaitEnablesUnblockedSubscription(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.Exec("n3", `alter subscription sub_n3_from_n2 set (disable_on_error = true)`)
	l.engine.ObserveAll(ctx) // it is enabled
	l.deleteBeforeInsert(ctx, `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)

	p := planner.Plan{Cluster: "app", Node: "n1", Survivors: []string{"n2", "n3"}}
	r := l.run("n1")
	r.obs = l.engine.ObserveAll(ctx, "n1")
	removed := 0
	l.Must(r.barrier(p, nil, &removed)(ctx))
	got, err := localpg.Value[string](ctx, l.Mesh.Node("n3"), `select string_agg(id || v, ' ' order by id) from t`)
	l.Must(err)
	if want := "1n2 2n1"; got != want || removed != 1 {
		t.Errorf("n3 has %s, want %s; %d rows were removed, want 1", got, want, removed)
	}
	l.Must(r.Close(ctx))
}

// If Healer cannot remove the cause, the wait ends soon with an error that names the subscription,
// which stays disabled. One that an operator has disabled is left alone.
func TestWaitNamesHaltedSubscription(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.Exec("n3", `alter subscription sub_n3_from_n2 set (disable_on_error = true)`)
	r := l.run()
	r.obs = l.engine.ObserveAll(ctx)
	l.Exec("n3", `alter table t add check (id < 10)`)
	l.Exec("n2", `insert into t values (10, 'n2')`)
	enabled := func() bool {
		t.Helper()
		on, err := localpg.Value[bool](ctx, l.Mesh.Node("n3"), `select subenabled from pg_subscription where subname = 'sub_n3_from_n2'`)
		l.Must(err)
		return on
	}
	pgtest.Eventually(t, time.Minute, "PostgreSQL disables it", func() error {
		if enabled() {
			return errors.New("it is enabled")
		}
		return nil
	})
	wait := func() error { return r.drain(ctx, planner.Plan{Kind: planner.Rejoin, Node: "n2"}, "n3") }
	err := wait()
	var fault *topology.Fault
	if !errors.As(err, &fault) || fault.Code != engine.CodeHalted || fault.Node != "n3" || enabled() {
		t.Fatalf("%v, enabled %v: want that sub_n3_from_n2 is named, and stays disabled", err, enabled())
	}
	// The remedy works.
	l.Exec("n3", `alter table t drop constraint t_id_check`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)
	l.Must(wait())

	l.engine.ObserveAll(ctx)
	l.Exec("n3", `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n2", `insert into t values (11, 'n2')`)
	if err := wait(); !errors.As(err, &fault) || fault.Code != "subscription_disabled" || enabled() {
		t.Errorf("%v, enabled %v: want that an operator has disabled it", err, enabled())
	}
	l.Must(r.Close(ctx))
}

// Spock's workers fail at missing rows, for which nothing is removed. While the node is getting its
// gap, or makes progress, the wait does not give up.
func TestWorkerThatMissesRowsWaitsForTheGap(t *testing.T) {
	t.Parallel()
	w := worker{"n3", "from_n2"}
	r := &Run{halted: map[worker]halted{}, carrying: map[string]bool{}}
	at := func(lsn topology.LSN) *engine.Halted {
		return &engine.Halted{Node: w.node, Subscription: w.subscription, Engine: "spock", At: lsn}
	}
	// looks calls firstLook n times, and counts how often the subscription would be enabled.
	looks := func(n int) (enabled int) {
		for range n {
			if r.firstLook(w) {
				enabled++
			}
		}
		return enabled
	}
	r.setCarrying("n3", true)
	if r.halt(at(1)) || looks(2*maxLooks) != 0 || r.halt(at(1)) {
		t.Error("it is enabled, or the wait ends, while n3 lacks the gap")
	}
	if in := r.blockedByRow([]worker{w, {"n2", "from_n3"}}); len(in) != 1 || in[0].node != "n2" {
		t.Errorf("rows are removed for %v, want only for n2", in)
	}
	r.setCarrying("n3", false)
	if r.halt(at(1)) || looks(2*maxLooks) != 1 {
		t.Error("with the gap it is not enabled once")
	}
	if r.halt(at(2)) || looks(2*maxLooks) != 1 {
		t.Error("after some progress it is not enabled again")
	}
	if !r.halt(at(2)) {
		t.Error("it makes no progress, and the wait does not end")
	}
}
