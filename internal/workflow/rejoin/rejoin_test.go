package rejoin

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// A rejoin must end at once when a recovery comes first: this agent may have to run that itself.
func TestRejoinMakesWay(t *testing.T) {
	t.Parallel()
	for wait, want := range map[bool]topology.Class{true: topology.Conflict, false: topology.Permanent} {
		err := refusalError(&planner.Refusal{Reason: planner.RecoveryUnfinished, Node: "n1", Wait: wait})
		if got := topology.ClassOf(err); got != want {
			t.Errorf("wait %t: class %v, want %v", wait, got, want)
		}
	}
}

// A rejoin can be planned while a recovery has fenced only some of the survivors.
func TestRejoinIsPlannedAgainAfterAnotherFence(t *testing.T) {
	t.Parallel()
	plan := func(fenced ...string) planner.Plan {
		return planner.Plan{Node: "n1", Survivors: fenced, Readers: []string{"n2", "n3"}}
	}
	if err := checkSameFences(plan("n3"), plan("n2", "n3")); err == nil || topology.ClassOf(err) != topology.Conflict {
		t.Errorf("with another fence: %v, want a conflict", err)
	}
	for _, now := range []planner.Plan{plan("n2", "n3"), plan("n2"), plan()} {
		if err := checkSameFences(plan("n2", "n3"), now); err != nil {
			t.Errorf("with the fences of %v: %v", now.Survivors, err)
		}
	}
}

// marking is an engine with these gap marks.
type marking struct {
	step.Engine
	marks map[string]topology.GapMark
}

func (m marking) Observe(_ context.Context, node string) topology.NodeState {
	n := topology.NodeState{Name: node, Reachable: true}
	if g, ok := m.marks[node]; ok {
		n.Gaps = []topology.GapMark{g}
	}
	return n
}

// While another agent's recovery runs or is unfinished, a rejoin removes no fence. And no recovery
// begins while a rejoin removes them.
func TestRejoinAndRecoveryExcludeEachOther(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	servers := map[string]step.Server{}
	for _, n := range []string{"n1", "n2", "n3"} {
		server := pgtest.Server(t, localpg.ServerOptions{})
		s, err := postgres.Open(n, server.DSN())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		servers[n] = s
	}
	// lock takes the lock as a recovery does.
	lock := func(node string) (release func(), taken bool) {
		t.Helper()
		conn, err := servers[node].Session(ctx)
		if err != nil {
			t.Fatal(err)
		}
		got, err := conn.Exec(ctx, fmt.Sprintf("SELECT pg_try_advisory_lock(%d)", topology.RecoveryLock("n1"))).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		return func() { _, _ = conn.Exec(ctx, "SELECT pg_advisory_unlock_all()").Close(), conn.Close(ctx) }, string(got[0].Rows[0][0]) == "t"
	}
	code := func(err error) string {
		t.Helper()
		f, ok := errors.AsType[*topology.Fault](err)
		if !ok || f.Class != topology.Conflict {
			t.Fatalf("%v: want a conflict", err)
		}
		return f.Code
	}
	// Only n2 is fenced off. n3 reads from n1 again, and may be the source of another node.
	p := planner.Plan{Node: "n1", Survivors: []string{"n2"}, Readers: []string{"n2", "n3"}}
	e := marking{marks: map[string]topology.GapMark{}}
	r := &Run{Nodes: step.NewNodes(e, step.Options{Servers: servers}, topology.Observation{})}

	release, taken := lock("n3")
	if !taken {
		t.Fatal("the lock is taken, but nobody has it")
	}
	if got := code(r.blockRecoveries(ctx, p)); got != "lock_held" {
		t.Errorf("while a recovery runs: %s", got)
	}
	release()
	e.marks["n3"] = topology.GapMark{Origin: "n1"}
	if got := code(r.blockRecoveries(ctx, p)); got != string(planner.RecoveryUnfinished) {
		t.Errorf("with a gap marked: %s", got)
	}
	delete(e.marks, "n3")
	other := &Run{Nodes: step.NewNodes(e, step.Options{Servers: servers}, topology.Observation{})}
	if err := r.lockRejoin(ctx, p); err != nil {
		t.Fatal(err)
	}
	if got := code(other.lockRejoin(ctx, p)); got != "lock_held" {
		t.Errorf("while another agent takes the node back: %s", got)
	}
	if err := r.blockRecoveries(ctx, p); err != nil {
		t.Fatal(err)
	}
	if err := r.blockRecoveries(ctx, p); err != nil {
		t.Errorf("once more: %v", err)
	}
	for _, n := range p.Readers {
		release, taken := lock(n)
		if taken {
			t.Errorf("a recovery begins on %s", n)
		}
		release()
	}
	if err := r.Close(ctx); err != nil {
		t.Fatal(err)
	}
	release, taken = lock("n2")
	if !taken {
		t.Error("the rejoin is over")
	}
	release()
	if err := other.lockRejoin(ctx, p); err != nil {
		t.Errorf("the rejoin is over: %v", err)
	}
	if err := other.Close(ctx); err != nil {
		t.Error(err)
	}
}
