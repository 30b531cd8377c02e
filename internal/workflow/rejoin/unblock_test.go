package rejoin

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/step"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// newRun is a run with these nodes lost.
func newRun(ctx context.Context, l workflowtest.Lab, lost ...string) *Run {
	gaps, waiter := l.Parts(ctx, l.Engine, lost...)
	return New(l.Engine, gaps, waiter, nil)
}

// blocked has n3 fail at two rows that n2 writes. One was deleted by n2, and brought to n3 by a gap
// after that. The other was given to n3 by a comparison already.
func blocked(ctx context.Context, l workflowtest.Lab, t *testing.T) *Run {
	l.DeleteBeforeInsert(ctx, `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n2", `insert into t values (3, 'first')`)
	l.Exec("n2", `update t set v = 'n2' where id = 3`)

	r := newRun(ctx, l)
	peers, err := r.Peers(ctx, []string{"n2", "n3"})
	l.Must(err)
	defer step.ClosePeers(ctx, peers)
	ahead, err := bykey.CompareRows(ctx, peers, bykey.RowSet{
		Table: topology.TableName{Schema: "public", Name: "t"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"3"}},
	}, func(context.Context) error { return nil }, bykey.Policy{})
	l.Must(err)
	if len(ahead) != 1 || ahead[0].State != bykey.RowRepaired {
		t.Fatalf("%+v: want that n3 is given row 3", ahead)
	}
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)
	return r
}

// unblocked checks that n2 and n3 have what n2 wrote.
func unblocked(ctx context.Context, l workflowtest.Lab, t *testing.T) {
	t.Helper()
	for _, n := range []string{"n2", "n3"} {
		got, err := localpg.Value[string](ctx, l.Mesh.Node(n), `select string_agg(id || v, ' ' order by id) from t`)
		l.Must(err)
		if want := "1n2 2n1 3n2"; got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
	}
}

// Changes of a returned node are blocked by rows on the other one. The drain removes these, and
// both have what the node wrote. The node is not told of the removal, so the rows are marked.
func TestDrainUnblocksWorkers(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	r := blocked(ctx, l, t)
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: []string{"n1", "n3"}, Readers: []string{"n1", "n3"}}
	l.Must(r.drain(ctx, p, "n3"))
	unblocked(ctx, l, t)
	l.Must(r.Close(ctx))

	r = newRun(ctx, l)
	res, err := r.applyCompare(ctx, p, planner.Step{})
	l.Must(err)
	if got := res.Figures[executor.FigureCompared]; got != 2 {
		t.Errorf("%s: want the two rows that were removed", res.Evidence)
	}
	l.NothingOwed(ctx, t)
	l.Must(r.Close(ctx))
}

// The node was back before anybody was fenced off from it: there is no drain, and the pending
// comparison waits. Only another row is to be compared. What is removed so that the worker goes on is
// compared too, and nothing else.
func TestComparisonUnblocksWorkers(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Must(blocked(ctx, l, t).Close(ctx))
	l.Must(l.Engine.OweRows(ctx, "n3", "n2", "n2", workflowtest.Rows("7")))
	r := newRun(ctx, l)
	others := []string{"n1", "n3"}
	res, err := r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: others, Readers: others}, planner.Step{})
	l.Must(err)
	if got := res.Figures[executor.FigureCompared]; got != 3 {
		t.Errorf("%s: want the row that was named, and the two that were removed", res.Evidence)
	}
	unblocked(ctx, l, t)
	l.NothingOwed(ctx, t)
	l.Must(r.Close(ctx))
}

// unseen is an engine that cannot tell which node n3 reads from until a row was removed for its worker.
type unseen struct {
	step.Engine
	run   *Run
	shown atomic.Bool // a wait and its search for blocking rows observe at the same time
}

func (e *unseen) ObserveAll(ctx context.Context, lost ...string) topology.Observation {
	obs := e.Engine.ObserveAll(ctx, lost...)
	if e.run != nil && len(e.run.waiter.Removed()) > 0 {
		e.shown.Store(true)
	}
	if !e.shown.Load() {
		workflowtest.HideProvider(obs, "n2", "n3")
	}
	return obs
}

// A worker that fails at once does not show which node it reads from, and without that nothing is
// compared. So what blocks it is removed first.
func TestComparisonUnblocksUnknownLinks(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Must(blocked(ctx, l, t).Close(ctx))
	l.Must(l.Engine.OweRows(ctx, "n3", "n2", "n2", workflowtest.Rows("7")))
	e := &unseen{Engine: l.Engine}
	gaps, waiter := l.Parts(ctx, e)
	r := New(l.Engine, gaps, waiter, nil)
	e.run = r
	others := []string{"n1", "n3"}
	_, err := r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: others, Readers: others}, planner.Step{})
	l.Must(err)
	unblocked(ctx, l, t)
	l.NothingOwed(ctx, t)
	l.Must(r.Close(ctx))
}

// If Healer cannot remove the cause, the wait ends soon with an error that names the subscription,
// which stays disabled. One that an operator has disabled is left alone.
func TestWaitNamesHaltedSubscription(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n3", `alter subscription sub_n3_from_n2 set (disable_on_error = true)`)
	r := newRun(ctx, l)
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
	drain := func() error { return r.drain(ctx, planner.Plan{Kind: planner.Rejoin, Node: "n2"}, "n3") }
	err := drain()
	var fault *topology.Fault
	if !errors.As(err, &fault) || fault.Code != engine.CodeHalted || fault.Node != "n3" || enabled() {
		t.Fatalf("%v, enabled %v: want that sub_n3_from_n2 is named, and stays disabled", err, enabled())
	}
	// The remedy works.
	l.Exec("n3", `alter table t drop constraint t_id_check`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)
	l.Must(drain())

	l.Engine.ObserveAll(ctx)
	l.Exec("n3", `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n2", `insert into t values (11, 'n2')`)
	if err := drain(); !errors.As(err, &fault) || fault.Code != "subscription_disabled" || enabled() {
		t.Errorf("%v, enabled %v: want that an operator has disabled it", err, enabled())
	}
	l.Must(r.Close(ctx))
}
