package steps

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"healer/internal/data/keyset"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A waiting lane looks at the rows of the lanes that have their gap already, but not of one that is
// in use.
func TestWaitingLaneSeesRowsOfOthers(t *testing.T) {
	t.Parallel()
	r := New(Options{})
	own, first, second := &lane{}, &lane{touched: new(keyset.Touched)}, &lane{touched: new(keyset.Touched)}
	own.touched = new(keyset.Touched) // of an earlier attempt
	r.lanes = map[string]*lane{"n3": own, "n4": first, "n5": second}
	all, done := r.carried(own)
	if len(all) != 2 || !slices.Contains(all, first.touched) || !slices.Contains(all, second.touched) {
		t.Errorf("%d lanes' rows, want those of the two others", len(all))
	}
	if first.mu.TryLock() {
		t.Error("a lane may drop the rows that are looked at")
	}
	done()
	second.mu.Lock()
	if all, done = r.carried(own); len(all) != 1 || all[0] != first.touched {
		t.Errorf("%d lanes' rows, want those of the lane that is not in use", len(all))
	}
	done()
	second.mu.Unlock()
	if !own.mu.TryLock() || !first.mu.TryLock() || !second.mu.TryLock() {
		t.Error("a lane stays locked")
	}
}

// silent is a server that does not answer.
type silent struct{ Server }

func (silent) ApplyFailures(context.Context) (map[string]int64, error) {
	return nil, errors.New("it does not answer")
}

// Workers of any survivor may fail, not only those of laggards and sources. Failures from before
// the run do not count, and a silent node delays nobody.
func TestFailingWorkersOfAnySurvivor(t *testing.T) {
	t.Parallel()
	m := pgtest.Mesh(t, localpg.Options{Nodes: 3, Schema: []string{`create table t (id int primary key)`}})
	servers := map[string]Server{"n1": silent{}}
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
	r := New(Options{Servers: servers})
	look := func() []worker { return r.unblocker(planner.Plan{}).failing(ctx, m.Names()) }
	want := worker{"n3", "sub_n3_from_n2"}
	counted := r.noteFailures(ctx, nil)
	for known := false; !known && ctx.Err() == nil; {
		_, known = r.unblocker(planner.Plan{}).failures[want]
	}
	counted(topology.Observation{})
	if got := look(); got != nil {
		t.Errorf("%v fail, and did before the run", got)
	}
	exec("n3", `alter subscription sub_n3_from_n2 enable`)
	var got []worker
	for got == nil && ctx.Err() == nil {
		got = look()
	}
	if !slices.Equal(got, []worker{want}) {
		t.Errorf("%v fail, want %v", got, want)
	}
}

// The provider of a worker that never lasts is the only node that may have its slot.
func TestFeederOfAFailingWorker(t *testing.T) {
	t.Parallel()
	slot := func(kind topology.SlotKind) []topology.Slot { return []topology.Slot{{Name: "s", Kind: kind}} }
	known := topology.NodeState{Name: "n1", Reachable: true, Subscriptions: []topology.Subscription{{Name: "other", Provider: "n3", Slot: "o"}}}
	for name, c := range map[string]struct {
		reader topology.NodeState
		sub    topology.Subscription
		others []topology.NodeState
		want   string
	}{
		"known":              {sub: topology.Subscription{Slot: "s", Provider: "n3"}, want: "n3"},
		"one has the slot":   {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3", Reachable: true}}, want: "n2"},
		"two have it":        {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3", Reachable: true, Slots: slot(topology.SlotForeign)}}},
		"it serves another":  {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotMesh)}, {Name: "n3", Reachable: true}}},
		"a lost node may":    {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3"}}},
		"the lost one feeds": {reader: known, others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3"}}, want: "n2"},
		"only a lost node":   {others: []topology.NodeState{{Name: "n2", Reachable: true}, {Name: "n3"}}, want: "n3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.reader.Name == "" {
				c.reader = topology.NodeState{Name: "n1", Reachable: true}
			}
			if c.sub.Slot == "" {
				c.sub.Slot = "s"
			}
			r := New(Options{})
			r.obs = topology.Observation{Nodes: append([]topology.NodeState{c.reader}, c.others...)}
			if got := r.feeder(c.reader, c.sub); got != c.want {
				t.Errorf("it reads from %q, want %q", got, c.want)
			}
		})
	}
}
