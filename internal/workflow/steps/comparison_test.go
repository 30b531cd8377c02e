package steps

import (
	"context"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/planner"
	"healer/topology"
)

// A node is taken back although its gap was never carried. Meanwhile n3 has changed these rows, and
// n1 has received that. So all rows are compared.
func TestTakenBackWithItsGapOpen(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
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

	r := l.run()
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: []string{"n1", "n3"}, Readers: []string{"n1", "n3"}}
	r.obs = l.engine.ObserveAll(ctx)
	for _, n := range r.obs.Nodes {
		if sub, reads := n.From("n2"); reads {
			p.Watermark = max(p.Watermark, sub.Progress)
		}
	}
	counted := r.noteFailures(ctx, nil)
	for known := false; !known && ctx.Err() == nil; {
		_, known = r.unblocker(planner.Plan{}).failures[worker{"n1", "sub_n1_from_n2"}]
	}
	counted(topology.Observation{})
	for _, name := range p.Survivors {
		n, _ := r.obs.Node(name)
		l.Must(r.markOwnComparison(ctx, p, n))
	}
	l.Exec("n1", `alter subscription sub_n1_from_n2 enable`)
	for _, name := range p.Survivors {
		l.Must(r.drain(ctx, p, name))
	}
	var pending []topology.Owed
	for _, n := range l.engine.ObserveAll(ctx).Nodes {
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
		if left := l.engine.Observe(ctx, n).Owed; len(left) > 0 {
			t.Errorf("%s is left with %+v", n, left)
		}
	}
	l.Must(r.Close(ctx))
}

// While it is not known who reads from whom, a table could be compared without one of its nodes, and count as equal.
func TestNothingIsComparedWithUnknownLinks(t *testing.T) {
	t.Parallel()
	node := func(name string, providers ...string) topology.NodeState {
		n := topology.NodeState{Name: name, Reachable: true}
		for _, p := range providers {
			n.Subscriptions = append(n.Subscriptions, topology.Subscription{Name: "s", Provider: p, Enabled: true})
		}
		return n
	}
	r := New(Options{Servers: map[string]Server{"n1": silent{}, "n2": silent{}}})
	for name, c := range map[string]struct {
		of    []string
		pairs int
		known bool
	}{
		"all known":        {[]string{"n1"}, 2, true},
		"one unknown":      {[]string{""}, 0, false},
		"one from outside": {[]string{"n1", ""}, 2, true},
		"none":             {nil, 1, true},
	} {
		obs := topology.Observation{Nodes: []topology.NodeState{node("n1", "n2"), node("n2", c.of...)}}
		_, pairs, err := r.mesh([]string{"n1", "n2"}, obs)
		if len(pairs) != c.pairs || (err == nil) != c.known {
			t.Errorf("%s: %d pairs, %v", name, len(pairs), err)
		}
	}
}
