package enginetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// rig is a mesh with two engines, as two agents have them.
type rig struct {
	pgtest.Lab

	of       Case
	e, other *engine.Engine
}

func (c Case) rig(t *testing.T, mesh *localpg.Mesh) rig {
	t.Helper()
	r := rig{Lab: pgtest.Lab{T: t, Mesh: mesh}, of: c}
	r.e, r.other = r.engine(), r.engine()
	return r
}

func (r rig) engine() *engine.Engine {
	r.Helper()
	servers := make(map[string]*postgres.Server)
	for _, n := range r.Mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		if err != nil {
			r.Fatal(err)
		}
		r.Cleanup(s.Close)
		servers[n.Name()] = s
	}
	e := r.of.New(engine.Options{Cluster: "test", Servers: servers, Log: slog.New(slog.DiscardHandler)})
	r.Cleanup(e.Close)
	return e
}

// run runs one test; later ones may depend on its result.
func (r rig) run(name string, test func(rig)) {
	ok := r.Run(name, func(t *testing.T) {
		r := r
		r.T = t
		test(r)
	})
	if !ok {
		r.FailNow()
	}
}

// within waits for a condition; the limit only detects a hang.
func (r rig) within(what string, ok func() bool) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	for !ok() {
		if err := postgres.Pause(ctx, 20*time.Millisecond); err != nil {
			r.Fatalf("never: %s", what)
		}
	}
}

// observed reads a node that must be reachable.
func (r rig) observed(node string) topology.NodeState {
	r.Helper()
	n := r.e.Observe(r.Context(), node)
	if !n.Reachable {
		r.Fatalf("%s is not reachable: %s", node, n.Problem)
	}
	return n
}

// subscribed returns a node's subscription to the provider when it is known.
func (r rig) subscribed(node, provider string) topology.Subscription {
	r.Helper()
	var sub topology.Subscription
	r.within(fmt.Sprintf("%s is known to read from %s", node, provider), func() (ok bool) {
		sub, ok = r.observed(node).From(provider)
		return ok
	})
	return sub
}

func (r rig) wantFault(err error, class topology.Class, code string) {
	r.Helper()
	var f *topology.Fault
	if !errors.As(err, &f) || f.Class != class || f.Code != code {
		r.Errorf("got %v, want a %v fault %s", err, class, code)
	}
}

// back starts a node again, waits until the engine can read it, and makes the others
// connect.
func (r rig) back(node string) {
	r.Helper()
	r.Must(r.Mesh.Node(node).Start(r.Context()))
	r.within(node+" is back", func() bool { return r.e.Observe(r.Context(), node).Reachable })
	for _, peer := range r.Mesh.Nodes() {
		if peer.Name() == node || !peer.Running() || r.of.Nudge == nil {
			continue
		}
		if sub, _ := r.observed(peer.Name()).From(node); sub.Enabled {
			r.Exec(peer.Name(), r.of.Nudge(sub.Name))
		}
	}
}

// streaming waits until all streams run, and makes those connect that do not.
func (r rig) streaming() {
	r.Helper()
	for try := 0; ; try++ {
		ctx, cancel := context.WithTimeout(r.Context(), 15*time.Second)
		err := r.Mesh.WaitStreaming(ctx)
		cancel()
		if err == nil {
			return
		}
		if try == 5 || r.of.Nudge == nil {
			r.Fatal(err)
		}
		for _, n := range r.Mesh.Nodes() {
			for _, sub := range r.observed(n.Name()).Subscriptions {
				if sub.Enabled {
					r.Exec(n.Name(), r.of.Nudge(sub.Name))
				}
			}
		}
	}
}

const (
	recSlot   = "spock_app_recovery_n1_n2"
	seedSlot  = "spock_app_recovery_n1_n2_seed"
	cloneSlot = "healer_app_clone_n1_n2_n3_c"
)

// slot returns a slot of n1.
func (r rig) slot(name string) (topology.Slot, bool) {
	r.Helper()
	slots, err := r.e.Slots(r.Context(), "n1")
	r.Must(err)
	for _, s := range slots {
		if s.Name == name {
			return s, true
		}
	}
	return topology.Slot{}, false
}
