package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A worker is named if it fails repeatedly, but not for earlier or single failures, or once it has
// recovered.
func TestFailingWorkersAreNamed(t *testing.T) {
	t.Parallel()
	f, now := failing{}, time.Now()
	for i, c := range []struct {
		after time.Duration
		count int64
		named bool
	}{
		{0, 40, false}, // from before
		{5 * time.Second, 41, false},
		{5 * time.Second, 42, false},
		{5 * time.Second, 43, true},
		{14 * time.Second, 43, true}, // it may be about to try again
		{1 * time.Second, 43, false}, // it works again
		{1 * time.Second, 44, false},
		{5 * time.Second, 45, false},
		{5 * time.Second, 46, true},
		{time.Second, 2, false}, // the server was restarted
		{time.Second, 4, false},
		{time.Second, 50, false}, // often, but only now
		{10 * time.Second, 51, true},
	} {
		now = now.Add(c.after)
		r := f.seen(worker{"n3", "sub_n3_from_n2"}, c.count, now)
		if (r != nil) != c.named {
			t.Errorf("%d: %+v", i, r)
		}
		if r != nil && (r.Reason != planner.ApplyFails || r.Node != "n3" || !r.Wait) {
			t.Errorf("%d: %+v", i, r)
		}
		if f.seen(worker{"n3", "sub_n3_from_n4"}, 7, now) != nil || f.seen(worker{"n4", "sub_n3_from_n2"}, 7, now) != nil {
			t.Errorf("%d: another one is named", i)
		}
	}
}

// silent is a server that does not answer.
type silent struct{ step.Server }

func (silent) ApplyFailures(context.Context) (map[string]int64, error) {
	return nil, errors.New("it does not answer")
}

// Workers of any survivor may fail, not only those of laggards and sources. Failures from before
// the run do not count, and a silent node delays nobody.
func TestFailingWorkersOfAnySurvivor(t *testing.T) {
	t.Parallel()
	m := pgtest.Mesh(t, localpg.Options{Nodes: 3, Schema: []string{`create table t (id int primary key)`}})
	servers := map[string]step.Server{"n1": silent{}}
	for _, n := range []string{"n2", "n3"} {
		server, err := postgres.Open(n, m.Node(n).DSN())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(server.Close)
		servers[n] = server
	}
	exec := func(node, sql string) {
		t.Helper()
		if _, err := m.Node(node).Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec("n3", `alter subscription sub_n3_from_n2 disable`)
	exec("n2", `insert into t values (1)`)
	if err := m.WaitCaughtUp(t.Context(), "n1", "n2"); err != nil {
		t.Fatal(err)
	}
	exec("n3", `alter subscription sub_n3_from_n1 disable`)
	exec("n1", `alter subscription sub_n1_from_n3 disable`)
	exec("n2", `alter subscription sub_n2_from_n3 disable`)
	exec("n3", `insert into t values (1)`)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r := New(nil, step.NewNodes(nil, step.Options{Servers: servers}, topology.Observation{}), nil)
	poll := func() []worker { return r.Begin(Options{}).failing(ctx, m.Names()) }
	want := worker{"n3", "sub_n3_from_n2"}
	poll() // the counts at the beginning of the run
	if got := poll(); got != nil {
		t.Errorf("%v fail, and did before the run", got)
	}
	exec("n3", `alter subscription sub_n3_from_n2 enable`)
	var got []worker
	for got == nil && ctx.Err() == nil {
		got = poll()
	}
	if !slices.Equal(got, []worker{want}) {
		t.Errorf("%v fail, want %v", got, want)
	}
}

// counting is a server whose worker has failed so often.
type counting struct {
	Server
	failures int64
}

func (counting) Name() string { return "n1" }

func (c counting) ApplyFailures(context.Context) (map[string]int64, error) {
	return map[string]int64{"sub": c.failures}, nil
}

func TestNobodyIsToldToCreateAColumnOfHealers(t *testing.T) {
	t.Parallel()
	for column, named := range map[string]bool{"note": true, "healer_aside_16428_3": false} {
		f := failing{worker{"n1", "sub"}: {began: time.Now().Add(-time.Minute), since: time.Now()}}
		r := f.poll(t.Context(), []Server{counting{failures: 5}}, func(context.Context, string, string) string { return "column " + column + " of public.t" })
		if (r != nil) != named {
			t.Errorf("%s: %+v", column, r)
		}
	}
}
