package workflow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/relay"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// relayLab plays the agent of n2, which relays n1 to n3. The table log has no key, so it shows what comes twice.
type relayLab struct {
	workflowtest.Lab
	ctx    context.Context //nolint:containedctx // the test's
	logged int64
	// planned is called between the plan of a round and its run; it may be nil.
	planned func()
}

var n1ToN3 = planner.Direction{Provider: "n1", Subscriber: "n3"}

func newRelayLab(t *testing.T) *relayLab {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	l := &relayLab{Lab: workflowtest.With(ctx, t, localpg.Options{Links: true, Schema: []string{`create table log (n int)`}}), ctx: ctx}
	awaitProviders(ctx, l.Lab)
	l.Must(errors.Join(l.Engine.CreateSeed(ctx, "n2", "n3"), l.Engine.Promote(ctx, "n2", "n3")))
	return l
}

// write commits a transaction on n1, and waits until n2 has it.
func (l *relayLab) write() {
	l.logged++
	l.Exec("n1", fmt.Sprintf(`insert into log values (%d)`, l.logged))
	l.Arrives(l.ctx, "n1", "n2")
}

func (l *relayLab) count(node, from string) int64 {
	n, err := localpg.Value[int64](l.ctx, l.Mesh.Node(node), `select count(*) from `+from)
	l.Must(err)
	return n
}

func (l *relayLab) hasEachOnce() {
	l.Helper()
	if all, distinct := l.count("n3", "log"), l.count("n3", "(select distinct n from log) d"); all != l.logged || distinct != all {
		l.Fatalf("n3 has %d rows, %d of them distinct: want %d", all, distinct, l.logged)
	}
}

// round runs the round that is due, with or without a try of the subscription. It dies after the step of that kind.
func (l *relayLab) round(try bool, dies planner.StepKind) (res relay.Result) {
	l.Helper()
	pgtest.Eventually(l.T, time.Minute, "the sessions of the last round have ended", func() error {
		if l.count("n3", "pg_locks where locktype = 'advisory'") > 0 {
			return errors.New("locks are held")
		}
		return nil
	})
	w := planner.World{
		Self: "n2", Agents: []string{"n2"}, Observation: l.Engine.ObserveAll(l.ctx), Now: time.Now(),
		Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto, HealLinks: true}},
		Flows:  topology.Flows{{Provider: "n1", Subscriber: "n3", State: topology.FlowFailing, Cause: topology.Cause{Kind: topology.CauseNoRoute}}},
	}
	for _, n := range l.Mesh.Names() {
		w.Lives = append(w.Lives, planner.Life{Node: n, State: planner.StateUp})
	}
	notes := planner.RelayNotes{}
	if !try {
		notes[n1ToN3] = planner.RelayNote{Tried: w.Now}
	}
	d, err := PlanRelay(l.ctx, l.Engine, w, planner.RelayRequest{Notes: notes})
	if err != nil || len(d.Plan.Relays) != 1 {
		l.Fatalf("no round: %v, %v", d.Refused, err)
	}
	if l.planned != nil {
		l.planned()
	}
	env := envOf(l.Lab)
	env.Failpoint = func(at executor.At, s planner.Step) error {
		if at == executor.AfterApply && s.Kind == dies {
			return errors.New("killed")
		}
		return nil
	}
	out := Run(l.ctx, env, Job{Plan: d.Plan, Observation: w.Observation})
	l.Must(out.Unclean)
	for _, s := range out.Steps {
		l.Log(s.Step.Kind, s.State, s.Duration, s.Evidence, s.Err)
	}
	if dies != "" && fmt.Sprint(out.Err) != "killed" {
		l.Fatalf("the round did not get to step %s: %v", dies, out.Err)
	}
	return out.Relayed[n1ToN3]
}

// handedOver runs rounds until the subscription works, and checks that nothing is left of the relay.
func (l *relayLab) handedOver() {
	l.Helper()
	for res := (relay.Result{}); !res.Ended; { // on a busy machine a worker may start too late
		res = l.round(true, "")
		if !res.Done {
			l.Fatalf("%+v", res.Failure)
		}
	}
	l.write()
	l.Arrives(l.ctx, "n1", "n3")
	l.hasEachOnce()
	for _, n := range l.Mesh.Names() {
		if left := l.count(n, "pg_replication_origin where roname ~ '^healer:(link|gap)'") + l.count(n, "pg_replication_slots where slot_name ~ 'clone'"); left > 0 {
			l.Errorf("%d marks and clones are left on %s", left, n)
		}
	}
}

// dropSlot takes away n3's slot on n1.
func (l *relayLab) dropSlot() {
	l.Mesh.Link("n1", "n3").Refuse()
	l.Must(l.Engine.DropMeshSlot(l.ctx, "n1", l.Mesh.Slot("n1", "n3")))
	l.Must(l.Mesh.Heal())
}

// abortNext leaves n3 as a session does that is killed right before it commits n1's newest transaction.
func (l *relayLab) abortNext() {
	l.write()
	obs := l.Engine.ObserveAll(l.ctx)
	ahead, _ := obs.Nodes[1].From("n1")
	sub, _ := obs.Nodes[2].From("n1")
	conn, err := l.Servers["n3"].Session(l.ctx)
	l.Must(err)
	defer conn.Close(l.ctx)
	l.Must(conn.Exec(l.ctx, fmt.Sprintf(`select pg_replication_origin_session_setup('%s'); begin; insert into public.log values (0);
		select pg_replication_origin_xact_setup('%s', now()); rollback; select pg_replication_origin_session_reset()`, sub.Origin, ahead.Progress)).Close())
	l.Exec("n3", fmt.Sprintf(`select pg_replication_origin_advance('%s', '%s')`, sub.Origin, ahead.Progress))
}

// The stages share one mesh, and each leaves it replicating.
func TestRelay(t *testing.T) {
	t.Parallel()
	l := newRelayLab(t)
	for _, stage := range []func(){l.leavesAWorkingLink, l.survivesKills, l.goesOnAfterLostConflicts, l.resolvesDuplicates, l.renewsSlot, l.refusesPartialSource, l.losesThirdNode, l.losesProvider} {
		stage()
	}
}

// The route comes back while the relay is planned.
func (l *relayLab) leavesAWorkingLink() {
	l.planned = func() {
		l.write()
		l.Arrives(l.ctx, "n1", "n3")
	}
	res := l.round(false, "")
	l.planned = nil
	if res.Marked || res.Failure != nil || l.count("n3", "pg_subscription where not subenabled") > 0 {
		l.Fatalf("a link that delivers was taken over: %+v", res)
	}
}

func (l *relayLab) survivesKills() {
	l.Mesh.Link("n1", "n3").Refuse()
	l.Exec("n1", `insert into t select i, 'n1' from generate_series(1, 3) i`)
	l.write()
	// n3 skips these, because it lacks the rows.
	l.Exec("n2", `with d as (delete from t where id = 2) update t set v = 'n2' where id = 1`)
	l.Arrives(l.ctx, "n2", "n3")
	for _, dies := range []planner.StepKind{planner.StepFence, planner.StepClone, planner.StepSubscribe, planner.StepConfirm, planner.StepVerify} {
		l.round(false, dies)
		l.write()
	}
	l.round(false, "")
	l.abortNext()
	if res := l.round(true, ""); !res.Done || res.Ended {
		l.Fatalf("without a route: %+v", res)
	}
	l.hasEachOnce()
	l.Have(l.ctx, l.T, "n3", "1n2 3n1")

	// A barrier passes only if rounds move the slot on n1, which also frees its WAL.
	passed := make(chan error, 1)
	go func() { passed <- l.Engine.Barrier(l.ctx, []engine.Pair{{From: "n1", To: "n3"}}) }()
	for len(passed) == 0 {
		l.write()
		l.round(false, "")
	}
	l.Must(<-passed)

	l.Must(l.Mesh.Heal())
	l.write()
	l.round(true, planner.StepHandOver)
	l.write()
	l.handedOver()
	l.NothingOwed(l.ctx, l.T)
}

// Transactions that change nothing on n3 must not seem to be missing there once the clone has passed them.
func (l *relayLab) goesOnAfterLostConflicts() {
	l.Exec("n1", `insert into t values (9, 'n1')`)
	l.Must(l.Mesh.WaitCaughtUp(l.ctx))
	l.Mesh.Link("n1", "n3").Refuse()
	for _, sql := range []string{`update t set v = 'both' where id = 9`, `delete from t where id = 9`} {
		l.Exec("n1", sql)
		l.Arrives(l.ctx, "n1", "n2")
		l.Exec("n3", sql)
		l.round(false, "")
		end, err := l.Engine.Flush(l.ctx, "n2")
		l.Must(err)
		_, err = l.Engine.AdvanceSlot(l.ctx, "n2", topology.CloneSlotName("app", "n2", "n3", "n1"), end)
		l.Must(err)
		l.write()
		if res := l.round(false, ""); !res.Done {
			l.Fatalf("after %s: %+v", sql, res.Failure)
		}
	}
	l.Must(l.Mesh.Heal())
	l.handedOver()
}

// The links between the third node and the subscriber stop at a duplicate, and no plan for them runs beside the round.
func (l *relayLab) resolvesDuplicates() {
	l.Mesh.Link("n1", "n3").Refuse()
	l.round(false, "")
	collide(l.ctx, l.Lab, "n2", `insert into t values (8, 'n2')`, "n3", `insert into t values (8, 'n3')`)
	l.write()
	if res := l.round(false, ""); !res.Done {
		l.Fatalf("%+v", res.Failure)
	}
	l.Must(l.Mesh.Heal())
	l.handedOver()
	for _, n := range l.Mesh.Names() {
		l.Have(l.ctx, l.T, n, "1n2 3n1 8n3")
	}
	l.Exec("n3", `delete from t where id = 8`)
	l.Must(l.Mesh.WaitCaughtUp(l.ctx))
}

func (l *relayLab) renewsSlot() {
	l.dropSlot()
	for _, dies := range []planner.StepKind{planner.StepSlots, planner.StepSubscribe, planner.StepConfirm} {
		if l.count("n1", "pg_replication_slots where slot_name = '"+l.Mesh.Slot("n1", "n3")+"'") > 0 {
			l.Fatal("the subscription has a slot before its gap is carried")
		}
		l.write()
		l.round(false, dies)
	}
	l.write()
	l.handedOver()
}

// n2's log lacks a table that n3 gets from n1. A relay would move n3's progress past its changes.
func (l *relayLab) refusesPartialSource() {
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `create table late (id int primary key)`)
	}
	refresh := func(to, from string) {
		l.Exec(to, `alter subscription `+localpg.SubscriptionName(to, from)+` refresh publication with (copy_data = false)`)
	}
	refresh("n3", "n1")
	if res := l.round(false, ""); res.Marked || res.Failure == nil || !strings.Contains(res.Failure.Why, "n2 does not receive table public.late") {
		l.Fatalf("%+v", res)
	}
	refresh("n2", "n1")
}

// The subscription gets the link back, unless it would skip a transaction.
func (l *relayLab) losesThirdNode() {
	l.Mesh.Link("n1", "n3").Refuse()
	l.write()
	l.round(false, "")
	l.abortNext()
	l.Must(l.Mesh.Kill(l.ctx, "n2"))
	if res := l.round(false, ""); res.Ended || res.Failure == nil || !strings.Contains(res.Failure.Remedy, "start that third node, n2") {
		l.Fatalf("after an aborted transaction: %+v", res)
	}
	l.Must(l.Mesh.Node("n2").Start(l.ctx))
	l.write()
	l.round(false, planner.StepSubscribe)
	l.Must(l.Mesh.Kill(l.ctx, "n2"))
	if res := l.round(false, ""); !res.Ended || len(l.Engine.Observe(l.ctx, "n3").OwedTo("n1")) == 0 {
		l.Fatalf("%+v: want that it has ended, and its rows are still to be compared", res)
	}
	l.Must(errors.Join(l.Mesh.Heal(), l.Mesh.Node("n2").Start(l.ctx)))
	l.write()
	l.Arrives(l.ctx, "n1", "n3")
	l.hasEachOnce()
}

// The recovery carries the rest, and compares the rows that the relay had not.
func (l *relayLab) losesProvider() {
	l.Mesh.Link("n1", "n3").Refuse()
	l.Exec("n1", `insert into t values (4, 'n1')`)
	l.write()
	l.Exec("n2", `update t set v = 'n2' where id = 4`)
	l.Arrives(l.ctx, "n2", "n3")
	l.round(false, planner.StepSubscribe)
	l.write()
	l.Must(l.Mesh.Kill(l.ctx, "n1"))

	if out := Run(l.ctx, envOf(l.Lab, "n1"), recoveryOfN1(l.ctx, l.Lab, topology.Memory{})); out.State != executor.Verified {
		l.Fatalf("%s: %v", out.State, out.Err)
	}
	l.hasEachOnce()
	l.Have(l.ctx, l.T, "n3", "1n2 3n1 4n2")
	if left := l.count("n3", "pg_replication_origin where roname ~ '^healer:(link|gap)'"); left > 0 {
		l.Errorf("%d marks are left", left)
	}
}
