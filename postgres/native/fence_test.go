package native

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/engine"
	"healer/topology"
)

var lostID = topology.Identity{SystemID: 42, Timeline: 3}

// wantFenced checks that subscription and mark agree, and that no worker runs.
func wantFenced(t *testing.T, e *engine.Engine, node, lost string, fence topology.Fence) {
	t.Helper()
	n := observed(t, e, node)
	sub, _ := n.From(lost)
	got, ok := n.FenceOf(lost)
	fence.Made = got.Made // only the catalog has it
	if sub.Enabled || sub.Worker != topology.WorkerNone || !ok || !cmp.Equal(got, fence) || got.Made == 0 || len(n.Fences) != 1 {
		t.Errorf("%s: subscription %+v, fences %+v, want %+v", node, sub, n.Fences, fence)
	}
}

func wantOpen(t *testing.T, e *engine.Engine, node, lost string) {
	t.Helper()
	n := observed(t, e, node)
	if sub, ok := n.From(lost); !ok || !sub.Enabled || len(n.Fences) > 0 {
		t.Errorf("%s: subscription %+v, fences %+v", node, sub, n.Fences)
	}
}

// A worker that starts while the provider does not answer hangs while it connects.
func TestFenceOfAVanishedNode(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, true)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	sub := subscribed(t, e, "n1", "n3")
	link := mesh.Link("n3", "n1")
	link.Cut()
	link.Sever()
	within(t, "a worker tries to connect", func() bool {
		return value[int](t, mesh.Node("n1"), `SELECT count(*)::int FROM pg_stat_subscription s JOIN pg_stat_activity a USING (pid)
			WHERE s.subname = $1 AND lower(a.wait_event) = 'libpqwalreceiverconnect'`, sub.Name) == 1
	})
	if state, err := e.Drain(ctx, "n1", sub, time.Minute); err != nil || state == topology.WorkerBusy {
		t.Fatalf("drained: %v %v", state, err)
	}
	fence, err := e.Fence(ctx, "n1", sub, lostID)
	try(t, err)
	before := observed(t, e, "n1")
	wantFenced(t, e, "n1", "n3", fence)
	// The provider continues, but nothing must be applied.
	exec(t, mesh.Node("n3"), "INSERT INTO kv VALUES (33, 'behind the fence')")
	try(t, link.Heal())
	within(t, "the worker is gone", func() bool {
		sub, _ := observed(t, e, "n1").From("n3")
		return sub.Worker == topology.WorkerNone
	})
	was, _ := before.From("n3")
	if now, _ := observed(t, e, "n1").From("n3"); now.Progress != was.Progress {
		t.Errorf("progress went from %v to %v although it is fenced off", was.Progress, now.Progress)
	}
	if n := value[int](t, mesh.Node("n1"), "SELECT count(*)::int FROM kv WHERE k = 33"); n != 0 {
		t.Error("a change passed the fence")
	}
}

// If an agent ends in the middle of a fence, nothing of it remains.
func TestFenceIsOneTransaction(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	e := engineOf(t, mesh, nil)
	sub := subscribed(t, e, "n1", "n3")
	conn, err := mesh.Node("n1").Connect(t.Context())
	try(t, err)
	defer conn.Close(context.Background())
	// The lock allows the mark but blocks ALTER SUBSCRIPTION.
	_, err = conn.Exec(t.Context(), "BEGIN; COMMENT ON SUBSCRIPTION "+sub.Name+" IS 'held'")
	try(t, err)
	_, err = e.Fence(t.Context(), "n1", sub, lostID)
	wantFault(t, err, topology.Transient, "55P03")
	wantOpen(t, e, "n1", "n3")
	_, err = conn.Exec(t.Context(), "ROLLBACK")
	try(t, err)
	_, err = e.Fence(t.Context(), "n1", sub, lostID)
	try(t, err)
}

// A fenced subscription that was enabled by hand is disabled again under the same mark.
func TestFenceOfAFencedSubscriptionThatWasEnabled(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	sub := subscribed(t, e, "n1", "n3")
	fence, err := e.Fence(ctx, "n1", sub, lostID)
	try(t, err)
	exec(t, mesh.Node("n1"), "ALTER SUBSCRIPTION "+sub.Name+" RENAME TO renamed; ALTER SUBSCRIPTION renamed ENABLE")
	fence.Subscription = "renamed"
	again, err := e.Fence(ctx, "n1", sub, lostID)
	if err != nil || !cmp.Equal(again, fence) {
		t.Fatalf("again %+v %v", again, err)
	}
	wantFenced(t, e, "n1", "n3", fence)
	// The mark of a subscription that was dropped can still be removed.
	exec(t, mesh.Node("n1"), "ALTER SUBSCRIPTION renamed SET (slot_name = NONE)")
	exec(t, mesh.Node("n1"), "DROP SUBSCRIPTION renamed")
	_, err = e.Fence(ctx, "n1", sub, lostID)
	wantFault(t, err, topology.Permanent, "no_subscription")
	try(t, e.Unfence(ctx, "n1", fence))
	if n := observed(t, e, "n1"); len(n.Fences) > 0 {
		t.Errorf("fences %+v", n.Fences)
	}
}

// A worker that was launched before a fence may appear after it. Here a suspended postmaster delays it, and then a lock
// on a catalog that each new session reads lets the test catch it.
func TestFenceHoldsAgainstALateWorker(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	n1 := mesh.Node("n1")
	sub := subscribed(t, e, "n1", "n3")
	fence, err := e.Fence(ctx, "n1", sub, lostID)
	try(t, err)
	exec(t, mesh.Node("n3"), "INSERT INTO kv VALUES (1, 'behind the fence')")
	conn, err := n1.Connect(ctx)
	try(t, err)
	defer conn.Close(context.Background())
	postmaster := value[int](t, n1, `SELECT split_part(pg_read_file('postmaster.pid'), E'\n', 1)::int`)
	try(t, n1.Signal(postmaster, syscall.SIGSTOP))
	within(t, "the postmaster is suspended", func() bool { return n1.Stopped(postmaster) })
	try(t, e.Unfence(ctx, "n1", fence))
	within(t, "the launcher waits for the worker", func() bool {
		return value[bool](t, n1, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event ILIKE 'BgworkerStartup')`)
	})
	fence, err = e.Fence(ctx, "n1", sub, lostID)
	try(t, err)

	_, err = conn.Exec(ctx, "BEGIN; LOCK pg_db_role_setting")
	try(t, err)
	try(t, n1.Signal(postmaster, syscall.SIGCONT))
	var worker int
	within(t, "the worker appears", func() bool {
		worker = value[int](t, n1, `SELECT coalesce(max(pid), 0) FROM pg_stat_subscription JOIN pg_locks USING (pid)
			WHERE subname = $1 AND NOT granted`, sub.Name)
		return worker != 0
	})
	try(t, n1.Signal(worker, syscall.SIGSTOP))
	_, err = conn.Exec(ctx, "COMMIT")
	try(t, err)
	wantFenced(t, e, "n1", "n3", fence)
	try(t, n1.Signal(worker, syscall.SIGCONT))
	within(t, "the worker ends", func() bool { return localpg.ProcessState(worker) == 0 })
	if rows := value[int](t, n1, "SELECT count(*) FROM kv"); rows != 0 {
		t.Errorf("%d rows have passed the fence", rows)
	}
}

// What was received before the loss is applied: a drain waits, up to its limit, for a
// worker that waits for a lock. (All in one transaction, because between two a worker may
// try to send its provider a status, and end when that fails.)
func TestDrainWaitsForWhatWasReceived(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	n1, n3 := mesh.Node("n1"), mesh.Node("n3")
	sub := subscribed(t, e, "n1", "n3")
	exec(t, n3, "INSERT INTO kv VALUES (0, '')")
	try(t, mesh.WaitCaughtUp(ctx))
	conn, err := n1.Connect(ctx)
	try(t, err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(ctx, "BEGIN; UPDATE kv SET v = 'mine' WHERE k = 0")
	try(t, err)
	const many = 2000
	exec(t, n3, fmt.Sprintf(`UPDATE kv SET v = 'theirs' WHERE k = 0;
		INSERT INTO kv SELECT 1000 + i, 'received' FROM generate_series(1, %d) i`, many))
	within(t, "all sent", func() bool {
		return value[bool](t, n3, `SELECT bool_and(sent_lsn >= pg_current_wal_flush_lsn()) FROM pg_stat_replication`)
	})
	try(t, mesh.Kill(ctx, "n3"))
	if state, err := e.Drain(ctx, "n1", sub, 10*pollEvery); err != nil || state != topology.WorkerBusy {
		t.Fatalf("held by a lock: %v %v", state, err)
	}
	short, cancel := context.WithTimeout(ctx, 10*pollEvery)
	defer cancel()
	done := make(chan topology.WorkerState, 1)
	go func() {
		state, err := e.Drain(ctx, "n1", sub, time.Minute)
		if err != nil {
			t.Error(err)
		}
		done <- state
	}()
	<-short.Done()
	_, err = conn.Exec(ctx, "COMMIT")
	try(t, err)
	if state := <-done; state == topology.WorkerBusy {
		t.Errorf("drained: %v", state)
	}
	if n := value[int](t, n1, "SELECT count(*)::int FROM kv WHERE k >= 1000"); n != many {
		t.Errorf("%d of %d received rows arrived", n, many)
	}
}

func TestFenceReportsAWorkerThatDoesNotStop(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	n1, n3 := mesh.Node("n1"), mesh.Node("n3")
	sub := subscribed(t, e, "n1", "n3")
	exec(t, n3, "INSERT INTO kv VALUES (0, '')")
	try(t, mesh.WaitCaughtUp(ctx))
	conn, err := n1.Connect(ctx)
	try(t, err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(ctx, "BEGIN; UPDATE kv SET v = 'mine' WHERE k = 0")
	try(t, err)
	exec(t, n3, "UPDATE kv SET v = 'theirs' WHERE k = 0")
	within(t, "the worker waits for the lock", func() bool {
		sub, _ := observed(t, e, "n1").From("n3")
		return sub.Worker == topology.WorkerBusy
	})
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	fence, err := e.Fence(short, "n1", sub, lostID)
	wantFault(t, err, topology.Transient, "worker_running")
	if n := observed(t, e, "n1"); len(n.Fences) != 1 || fence.Mark == "" {
		t.Errorf("fences %+v", n.Fences)
	}
	_, err = conn.Exec(ctx, "COMMIT")
	try(t, err)
	_, err = e.Fence(ctx, "n1", sub, lostID)
	try(t, err)
	wantFenced(t, e, "n1", "n3", fence)
	// The worker's transaction is there completely.
	if v := value[string](t, n1, "SELECT v FROM kv WHERE k = 0"); v != "theirs" {
		t.Errorf("row is %q", v)
	}
}

func TestUnfenceRefusesOtherOrigins(t *testing.T) {
	mesh := sharedMesh(t)
	e := engineOf(t, mesh, nil)
	err := e.Unfence(t.Context(), "n1", topology.Fence{Mark: "pg_16384"})
	wantFault(t, err, topology.Permanent, "bad_mark")
	_, err = e.Fence(t.Context(), "n1", topology.Subscription{Name: "x", ID: 1, Provider: "n3"}, lostID)
	wantFault(t, err, topology.Permanent, "no_subscription")
	_, err = e.Fence(t.Context(), "n1", topology.Subscription{Name: "x", ID: 1}, lostID)
	wantFault(t, err, topology.Permanent, "no_provider")
}

// Marks of another database of the same server are ignored.
func TestMarksOfOtherDatabases(t *testing.T) {
	mesh := sharedMesh(t)
	e := engineOf(t, mesh, nil)
	names := []string{"healer:fence:elsewhere:1:n2:1:1", "healer:gap:elsewhere:n2:1:2"}
	for _, name := range names {
		exec(t, mesh.Node("n1"), "SELECT pg_replication_origin_create($1)", name)
	}
	n := observed(t, e, "n1")
	for _, name := range names {
		exec(t, mesh.Node("n1"), "SELECT pg_replication_origin_drop($1)", name)
	}
	if len(n.Fences)+len(n.Gaps) > 0 {
		t.Errorf("%+v %+v", n.Fences, n.Gaps)
	}
}

// Uninstall drops what Marks lists.
func TestMarksAreThoseOfOneDatabase(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Names: []string{"n1", "n2"}})
	e := engineOf(t, l.Mesh, nil)
	l.Exec("n1", `CREATE DATABASE "app:old"`)
	l.Exec("n1", "CREATE DATABASE shop")
	unindexed := func(database string) string {
		return l.Text("n1", "SELECT 'healer:unindexed:' || oid FROM pg_database WHERE datname = $1", database)
	}
	own := []string{"healer:done:app:n2:1f", "healer:gap:app:n2:1:2", "healer:readonly:app:", unindexed("app")}
	foreign := []string{"healer:fence:shop:1:n2:1:1", "healer:readonly:shop:", "healer:gap:app:old:n2:1:2", "healer:readonly:app:old:", unindexed("shop")}
	const shared = "healer:repair:n2"
	lists := func(want ...string) {
		t.Helper()
		marks, err := e.Marks(t.Context(), "n1")
		try(t, err)
		var got []string
		for _, m := range marks {
			got = append(got, m.Name)
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("listed are %q, want %q", got, want)
		}
	}
	const create = "SELECT pg_replication_origin_create(unnest($1::text[]))"
	exec(t, l.Mesh.Node("n1"), create, append(own, shared))
	lists(append(own, shared)...)
	exec(t, l.Mesh.Node("n1"), create, foreign)
	lists(own...)
	for _, about := range []string{"", "n2", foreign[0]} {
		wantFault(t, e.ForgetMark(t.Context(), "n1", about, foreign[0]), topology.Permanent, "not_ours")
	}
	marks, err := e.Marks(t.Context(), "n1")
	try(t, err)
	for _, m := range marks {
		try(t, e.ForgetMark(t.Context(), "n1", m.About, m.Name))
	}
	lists()
}

// interruptTransaction leaves n1 in the middle of a transaction of n3, with its locks,
// while n3 sends nothing more: its walsender is stopped, so that the socket stays open.
func interruptTransaction(t *testing.T, mesh *localpg.Mesh, e *engine.Engine, sub topology.Subscription) {
	t.Helper()
	ctx := t.Context()
	n1, n3 := mesh.Node("n1"), mesh.Node("n3")
	n1.SetConf("wal_receiver_timeout", "60s") // PostgreSQL's default
	try(t, n1.Reload())
	exec(t, n3, "INSERT INTO kv VALUES (0, '')")
	try(t, mesh.WaitCaughtUp(ctx))
	conn, err := n1.Connect(ctx)
	try(t, err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(ctx, "BEGIN; UPDATE kv SET v = 'mine' WHERE k = 0")
	try(t, err)
	// The worker reads nothing while it waits for the row, so the walsender is stopped
	// with most of the transaction still to send: more than the sockets can buffer.
	exec(t, n3, `BEGIN; UPDATE kv SET v = 'theirs' WHERE k = 0;
		INSERT INTO kv SELECT 1000 + i, repeat('x', 1000) FROM generate_series(1, 40000) i; COMMIT`)
	within(t, "the worker waits for the lock", func() bool {
		now, _ := observed(t, e, "n1").From("n3")
		return now.Worker == topology.WorkerBusy
	})
	const walsender = `SELECT coalesce((SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1), 0)`
	try(t, n3.Signal(value[int](t, n3, walsender, sub.Slot), syscall.SIGSTOP))
	_, err = conn.Exec(ctx, "ROLLBACK")
	try(t, err)
	try(t, n3.KillPostmaster(ctx))
}

// A host that vanishes while it sends leaves a worker in the middle of a transaction,
// with its locks, until wal_receiver_timeout. A fence does not wait for that.
func TestFenceEndsAWorkerThatGetsNoMoreOfItsTransaction(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	mesh := ownMesh(t, false)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	n1 := mesh.Node("n1")
	sub := subscribed(t, e, "n1", "n3")
	interruptTransaction(t, mesh, e, sub)
	began := time.Now()
	state, err := e.Drain(ctx, "n1", sub, 50*time.Second)
	if err != nil || state != topology.WorkerBusy {
		t.Fatalf("drained: %v %v, want a worker that is still in its transaction", state, err)
	}
	fence, err := e.Fence(ctx, "n1", sub, lostID)
	try(t, err)
	if took := time.Since(began); took > 20*time.Second {
		t.Errorf("fenced after %s", took)
	} else {
		t.Logf("fenced after %s", took)
	}
	wantFenced(t, e, "n1", "n3", fence)
	// Nothing of it remains, not even a lock.
	exec(t, n1, "SET lock_timeout = '5s'; UPDATE kv SET v = 'free' WHERE k = 0")
	if n := value[int](t, n1, "SELECT count(*)::int FROM kv WHERE k >= 1000"); n != 0 {
		t.Errorf("%d rows of half a transaction", n)
	}
}

// With disable_on_error PostgreSQL itself disables the subscription to a lost node when
// the connection ends. Its owner did not want that, so it is fenced like any other, and
// enabled when the node is back.
func TestFenceAfterDisableOnError(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	mesh := ownMesh(t, false)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	n1 := mesh.Node("n1")
	sub, other := subscribed(t, e, "n1", "n3"), subscribed(t, e, "n2", "n3")
	exec(t, n1, "ALTER SUBSCRIPTION "+sub.Name+" SET (disable_on_error = true)")
	exec(t, mesh.Node("n2"), "ALTER SUBSCRIPTION "+other.Name+" DISABLE")
	exec(t, mesh.Node("n3"), "INSERT INTO kv VALUES (1, 'applied')")
	try(t, mesh.WaitCaughtUp(ctx, "n3", "n1"))
	observed(t, e, "n1")
	try(t, mesh.Kill(ctx, "n3"))
	within(t, "PostgreSQL has disabled it", func() bool {
		now, _ := observed(t, e, "n1").From("n3")
		return !now.Enabled && now.Halted
	})
	// The acting agent did not see it, but has the stored state.
	e = engineThat(t, dsnsOf(mesh), engine.Options{Providers: e.Providers(), Failures: e.Failures()})
	fence, err := e.Fence(ctx, "n1", sub, lostID)
	try(t, err)
	wantFenced(t, e, "n1", "n3", fence)
	if got, err := e.Fence(ctx, "n2", other, lostID); err != nil || got.Mark != "" {
		t.Errorf("what somebody has disabled: %+v %v, want no mark", got, err)
	}
	if resumed, err := e.Resume(ctx, "n1", sub.Name); err != nil || resumed {
		t.Errorf("resumed behind a fence: %v %v", resumed, err)
	}
	try(t, mesh.Node("n3").Start(ctx))
	try(t, e.Unfence(ctx, "n1", fence))
	wantOpen(t, e, "n1", "n3")
}
