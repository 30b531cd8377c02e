package workflow

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/executor"
	"healer/internal/data/compare/rowsync"
	"healer/internal/health/flow"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/member"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// collide has two nodes run SQL before either has received that of the other; the second is the later one.
func collide(ctx context.Context, l workflowtest.Lab, first, firstSQL, second, secondSQL string) {
	apart(ctx, l, first, second, func() {
		l.Exec(first, firstSQL)
		l.Exec(second, secondSQL)
	})
}

// apart calls write while two nodes receive nothing from each other.
func apart(ctx context.Context, l workflowtest.Lab, first, second string, write func()) {
	both := func(do string) {
		l.Exec(first, `alter subscription `+localpg.SubscriptionName(first, second)+` `+do)
		l.Exec(second, `alter subscription `+localpg.SubscriptionName(second, first)+` `+do)
	}
	both("disable")
	pgtest.Eventually(l.T, time.Minute, "the workers have ended", func() error {
		for _, p := range step.Mutual([]string{first, second}) {
			if sub, _ := l.Engine.Observe(ctx, p.To).From(p.From); sub.Worker != topology.WorkerNone {
				return errors.New("one is left on " + p.To)
			}
		}
		return nil
	})
	write()
	both("enable")
}

// before calls do once, right before the first step of that kind.
func before(kind planner.StepKind, do func()) func(executor.At, planner.Step) error {
	do = sync.OnceFunc(do)
	return func(at executor.At, s planner.Step) error {
		if at == executor.BeforeApply && s.Kind == kind {
			do()
		}
		return nil
	}
}

type noDisplay struct{}

func (noDisplay) Comparing() (func(rowsync.Progress), func()) {
	return func(rowsync.Progress) {}, func() {}
}

func (noDisplay) Copying(int64) (func(int64), func(topology.TableName, int64), func()) {
	return func(int64) {}, func(topology.TableName, int64) {}, func() {}
}

// ofN1 plans a rebuild or a readmission of n1, which looks sound.
func ofN1(ctx context.Context, l workflowtest.Lab, kind planner.Kind) Job {
	l.Helper()
	job := planned(ctx, l, planner.Trigger{Kind: kind, Node: "n1", Incarnation: "1", Asked: planner.Request{Force: true}})
	job.Member = member.Choices{
		CatchUp: time.Minute, LockWait: 5 * time.Second, Display: noDisplay{},
		Fill:      member.FillOptions{Wipe: true, Prepared: true, Jobs: 1, Pause: time.Minute},
		Reconcile: member.ReconcileOptions{FullScan: true, Replaced: filepath.Join(l.TempDir(), "replaced")},
	}
	return job
}

func knownLab(t *testing.T, schema ...string) (context.Context, workflowtest.Lab) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	l := workflowtest.With(ctx, t, localpg.Options{Schema: schema})
	awaitProviders(ctx, l)
	return ctx, l
}

func succeeds(ctx context.Context, l workflowtest.Lab, env Env, job Job, want executor.State) Outcome {
	l.Helper()
	out := Run(ctx, env, job)
	if out.State != want || out.Unclean != nil {
		l.Fatalf("%s: %s: %v, %v", job.Plan.Kind, out.State, out.Err, out.Unclean)
	}
	return out
}

func allHave(ctx context.Context, l workflowtest.Lab, want string) {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		l.Have(ctx, l.T, n, want)
	}
}

// The copy has the source's row, with a commit timestamp later than both. Still the row that a client wrote last stays.
// No agent runs, so each plan has to resolve what it meets.
func TestMembersResolveDuplicates(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t)
	env := envOf(l)
	env.Failpoint = before(planner.StepCopy, func() {
		collide(ctx, l, "n2", `insert into t values (1, 'n2')`, "n3", `insert into t values (1, 'n3')`)
	})
	out := succeeds(ctx, l, env, ofN1(ctx, l, planner.Rebuild), executor.Rejoined)
	if met := executor.Conflicts(out.Steps); out.Saved == nil || met.Total() == 0 {
		t.Errorf("saved %v, %d conflicts: want that the row that lost is saved and reported", out.Saved, met.Total())
	}
	allHave(ctx, l, "1n3")

	env.Failpoint = before(planner.StepVerify, func() {
		collide(ctx, l, "n1", `insert into t values (2, 'n1')`, "n2", `insert into t values (2, 'n2')`)
	})
	succeeds(ctx, l, env, ofN1(ctx, l, planner.Readmit), executor.Rejoined)
	allHave(ctx, l, "1n3 2n2")
}

// Where one commit record follows another, the end of the first transaction is the position of the second.
func TestAdjacentCommitsKeepTheirOwnTimes(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t)
	l.Exec("n1", `insert into t values (2, 'old'), (3, 'old')`)
	l.Arrives(ctx, "n1", "n2")
	l.Arrives(ctx, "n1", "n3")
	update := func(id int) pgx.Tx {
		conn, err := l.Mesh.Node("n2").Connect(ctx)
		l.Must(err)
		t.Cleanup(func() { _ = conn.Close(ctx) })
		tx, err := conn.Begin(ctx)
		l.Must(err)
		_, err = tx.Exec(ctx, `update t set v = 'last' where id = $1`, id)
		l.Must(err)
		return tx
	}
	apart(ctx, l, "n2", "n3", func() {
		l.Exec("n2", `insert into t values (1, 'n2')`)
		l.Exec("n3", `insert into t values (1, 'n3')`)
		first, second := update(2), update(3)
		l.Must(first.Commit(ctx))
		l.Exec("n3", `update t set v = 'between' where id = 3`)
		l.Must(second.Commit(ctx))
	})
	awaitFailureOnN3(l)
	for _, c := range executor.Conflicts(healLinks(ctx, l, "").Steps).Rows {
		if c.Node == "n3" && c.Key["id"] == "3" && c.Action == topology.ActionKept {
			t.Errorf("n3 has kept its write of %v against a later one, which was taken for one of %v", c.Local.At, c.Remote.At)
		}
	}
	allHave(ctx, l, "1n3 2last 3last")
}

const signUps = `create table users (id int primary key, mail text unique); create table orders (id int primary key, u int references users)`

// signUp has one address sign up on n2 and on n3, and order there: neither user can go without a choice.
func signUp(ctx context.Context, l workflowtest.Lab) {
	const sql = `insert into users values (1, 'n%[1]d'); insert into orders values (%[1]d, 1)`
	collide(ctx, l, "n2", fmt.Sprintf(sql, 2), "n3", fmt.Sprintf(sql, 3))
}

// answer does what the hint of a question says: healer link heal --keep n2.
func answer(ctx context.Context, l workflowtest.Lab, asked Outcome) {
	l.Helper()
	if _, hint := topology.Explained(asked.Err); !linkheal.Undecided(asked.Err) || !strings.Contains(hint, "healer link heal --keep") || strings.Contains(hint, "delete") {
		l.Fatalf("%s: %v; hint %q: want the question, and how to answer it", asked.State, asked.Err, hint)
	}
	healLinks(ctx, l, "n2")
}

// healLinks is healer link heal, with --keep unless that is empty.
func healLinks(ctx context.Context, l workflowtest.Lab, keep string) Outcome {
	l.Helper()
	return succeeds(ctx, l, envOf(l), linkJob(ctx, l, keep), executor.Healed)
}

func linkJob(ctx context.Context, l workflowtest.Lab, keep string) Job {
	l.Helper()
	obs, flows, err := flow.Survey(ctx, flow.Options{Mesh: l.Engine, Blocker: linkheal.NewFinder(l.Engine, l.Servers, slog.New(slog.DiscardHandler)).Duplicate})
	l.Must(err)
	triggers := planner.LinkTriggers(flows.Stopped(), obs, nil)
	if len(triggers) != 1 {
		l.Fatalf("%d plans for the links %+v", len(triggers), flows)
	}
	triggers[0].Asked.Keep = keep
	return planned(ctx, l, triggers[0])
}

func keptN2(ctx context.Context, l workflowtest.Lab) {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		got, err := localpg.Value[string](ctx, l.Mesh.Node(n), `select string_agg(o.id || mail, ' ' order by o.id) from orders o join users u on u.id = o.u`)
		l.Must(err)
		if got != "2n2 3n2" {
			l.Errorf("%s has the orders %q, want both, of n2's user", n, got)
		}
	}
}

func TestRebuildAsksAndGoesOn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t, signUps)
	env := envOf(l)
	env.Failpoint = before(planner.StepCopy, func() { signUp(ctx, l) })
	answer(ctx, l, Run(ctx, env, ofN1(ctx, l, planner.Rebuild)))
	succeeds(ctx, l, env, ofN1(ctx, l, planner.Rebuild), executor.Rejoined)
	keptN2(ctx, l)
}

// rejoinOfN2 fences the others off from n2, and plans its return.
func rejoinOfN2(ctx context.Context, l workflowtest.Lab) Job {
	l.Helper()
	n2 := l.Engine.Observe(ctx, "n2")
	for _, n := range []string{"n1", "n3"} {
		sub, _ := l.Engine.Observe(ctx, n).From("n2")
		_, err := l.Engine.Fence(ctx, n, sub, n2.Identity)
		l.Must(err)
	}
	return planned(ctx, l, planner.Trigger{Kind: planner.Rejoin, Node: "n2", Incarnation: "1", Memory: engine.MemoryOf(n2)})
}

func TestRejoinResolvesDuplicatesOrAsks(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t, signUps)
	env := envOf(l)
	env.Failpoint = before(planner.StepDrain, func() {
		collide(ctx, l, "n2", `insert into t values (1, 'n2')`, "n3", `insert into t values (1, 'n3')`)
	})
	succeeds(ctx, l, env, rejoinOfN2(ctx, l), executor.Rejoined)
	for _, n := range []string{"n2", "n3"} {
		l.Have(ctx, t, n, "1n3")
	}

	env.Failpoint = before(planner.StepDrain, func() { signUp(ctx, l) })
	answer(ctx, l, Run(ctx, env, rejoinOfN2(ctx, l)))
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	keptN2(ctx, l)
	allHave(ctx, l, "1n3")
}

// leftAlone fails unless n2 and n3 still have the rows with which they have collided.
func leftAlone(ctx context.Context, l workflowtest.Lab, err error) {
	l.Helper()
	if err == nil {
		l.Error("it has ended although a link is stopped")
	}
	l.Have(ctx, l.T, "n2", "1n2")
	l.Have(ctx, l.T, "n3", "1n3")
}

func TestADryRunResolvesNoDuplicate(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t)
	job := ofN1(ctx, l, planner.Readmit)
	job.Member.CatchUp = 5 * time.Second
	collide(ctx, l, "n2", `insert into t values (1, 'n2')`, "n3", `insert into t values (1, 'n3')`)
	_, err := Inspect(ctx, envOf(l), job, true)
	leftAlone(ctx, l, err)
}

func TestAWaitLeavesAPausedNodeAlone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t)
	env, job := envOf(l), ofN1(ctx, l, planner.Readmit)
	env.Paused = func(node string) bool { return node == "n3" }
	collide(ctx, l, "n2", `insert into t values (1, 'n2')`, "n3", `insert into t values (1, 'n3')`)
	nodes := []string{"n2", "n3"}
	leftAlone(ctx, l, open(env, job).waiter.Barrier(wait.Options{Nodes: nodes, Limit: 5 * time.Second}, step.Mutual(nodes))(ctx))
}

// A row that is written all the time cannot be compared. That does not show that the copy is wrong.
func TestRebuildWithAHotRow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := knownLab(t)
	l.Exec("n2", `insert into t values (1, '0')`)
	writing, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	env := envOf(l)
	env.Failpoint = before(planner.StepVerify, func() {
		l.Exec("n1", `create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(0.02); return new; end';
			create trigger slow before update on t for each row execute function slow(); alter table t enable replica trigger slow`)
		writer.Go(func() {
			_, _ = l.Mesh.Node("n2").Exec(writing, `do $$ begin loop update t set v = (v::int + 1)::text; commit; perform pg_sleep(0.022); end loop; end $$`)
		})
	})
	succeeds(ctx, l, env, ofN1(ctx, l, planner.Rebuild), executor.Rejoined)
}

// n3 lacks a transaction of the lost n1, and the survivors have stopped at each other's rows.
func TestRecoveryResolvesDuplicates(t *testing.T) {
	t.Parallel()
	ctx, l := knownLab(t)
	l.Must(errors.Join(l.Engine.CreateSeed(ctx, "n2", "n3"), l.Engine.Promote(ctx, "n2", "n3")))
	sub, _ := l.Engine.Observe(ctx, "n3").From("n1")
	known := engine.MemoryOf(l.Engine.Observe(ctx, "n1"))
	_, err := l.Engine.Fence(ctx, "n3", sub, known.Server())
	l.Must(err)
	l.Exec("n1", `insert into t values (1, 'n1')`)
	l.Arrives(ctx, "n1", "n2")
	l.Must(l.Mesh.Kill(ctx, "n1"))
	collide(ctx, l, "n2", `insert into t values (2, 'n2')`, "n3", `insert into t values (2, 'n3')`)

	succeeds(ctx, l, envOf(l, "n1"), recoveryOfN1(ctx, l, known), executor.Verified)
	for _, n := range []string{"n2", "n3"} {
		l.Have(ctx, t, n, "1n1 2n3")
	}
}
