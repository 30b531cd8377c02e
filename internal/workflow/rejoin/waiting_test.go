package rejoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/server/access"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

func (d *deposed) becomes(node, query, want string) {
	d.Helper()
	d.Eventually(query, func() error {
		if got := d.Text(node, "select ("+query+")::text"); got != want {
			return fmt.Errorf("%s has %s, want %s", node, got, want)
		}
		return nil
	})
}

// confirmedBy makes the commits of a node's clients wait for one peer.
func (d *deposed) confirmedBy(node, peer string) {
	name := "sub_" + peer + "_from_" + node
	d.commits(node, `alter system set synchronous_commit = local`, `alter system set synchronous_standby_names = `+name, `select pg_reload_conf()`)
	d.becomes(node, `current_setting('synchronous_standby_names')`, name)
	d.Exec(node, `checkpoint`) // it is the checkpointer that tells the sessions to wait
}

// waiter returns when a client's commit waits for confirmation. The channel gets what the client is told.
func (d *deposed) waiter(node, sql string) <-chan error {
	conn, err := d.Mesh.Node(node).Connect(d.ctx)
	d.Must(err)
	told, pid := make(chan error, 1), conn.PgConn().PID()
	go func() {
		defer postgres.Hangup(conn.PgConn())
		told <- conn.PgConn().Exec(d.ctx, `set application_name = client; set synchronous_commit = on; `+sql).Close()
	}()
	d.becomes(node, fmt.Sprintf(`select count(*) from pg_stat_activity where pid = %d and wait_event = 'SyncRep'`, pid), "1")
	return told
}

func (d *deposed) unfence(node, reader string) error {
	r := d.newRun()
	defer r.Close(d.ctx)
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: node, Survivors: []string{reader}, Readers: []string{reader}}
	_, err := r.applyUnfence(d.ctx, p, planner.Step{Node: reader})
	return err
}

func (d *deposed) fence(reader, node string) topology.LSN {
	obs := d.Engine.ObserveAll(d.ctx)
	n, _ := obs.Node(reader)
	origin, _ := obs.Node(node)
	sub, _ := n.From(node)
	_, err := d.Engine.Fence(d.ctx, reader, sub, origin.Identity)
	d.Must(err)
	return sub.Progress
}

func (d *deposed) mark(on, node, rows string) {
	d.Exec(on, `select pg_replication_origin_create($1)`, mark.OwedRowsOf(d.Servers[on].Database(), node, node)+rows)
}

// starve leaves n2 with no node that confirms its commits.
func (d *deposed) starve() {
	d.fence("n3", "n2")
	d.confirmedBy("n2", "n3")
	d.lost = []string{"n3"}
}

// The sessions that wait on the deposed node are ended, also one that commits while the tail is undone.
func TestLeftOutCommitIsNotAcknowledged(t *testing.T) {
	t.Parallel()
	d := depose(t, true)
	d.confirmedBy("n1", "n2")
	told := []<-chan error{d.waiter("n1", transfer(1, 2, 100))}

	d.Exec("n1", `create role weak login in role pg_signal_backend, pg_read_all_stats`)
	weak, err := postgres.Open("n1", d.Mesh.Node("n1").DSN()+" user=weak")
	d.Must(err)
	defer weak.Close()
	pid := d.Text("n1", `select pid::text from pg_stat_activity where wait_event = 'SyncRep'`)
	err = access.EndWriters(d.ctx, weak, "n1")
	if !postgres.Is(err, access.CodeSessionsRemain) || !strings.Contains(err.Error(), pid) {
		t.Errorf("a role that may not end session %s gets %v", pid, err)
	}

	d.engine = &flushing{Engine: d.Engine, before: func(calls int) {
		if calls == 2 {
			told = append(told, d.waiter("n1", `insert into t values (1, 'late')`))
		}
	}}
	d.Exec("n2", transfer(2, 3, 10))
	d.rejoin("2 left out")
	if <-told[0] == nil || <-told[1] == nil {
		t.Error("a commit that was left out was acknowledged")
	}
	if !slices.Contains(d.closed, "n1") {
		t.Error("n1 was not made read-only")
	}
	d.have(changedBalances, "2,990 3,1010")
	d.have(`select * from t where id = 1`, "")
}

// flushing is an engine that counts its flushes.
type flushing struct {
	*engine.Engine
	calls  int
	before func(calls int)
}

func (e *flushing) Flush(ctx context.Context, node string) (topology.LSN, error) {
	e.calls++
	e.before(e.calls)
	return e.Engine.Flush(ctx, node)
}

// Only n1 can confirm n2's commit, parts of which it has skipped. Then n2 is lost, and n3 has to get those parts from n1.
func TestWaitingCommitSurvivesTheUndo(t *testing.T) {
	t.Parallel()
	const long = `(select string_agg(md5(i::text), '') from generate_series(1, 500) i)`
	d := depose(t, true, `insert into t values (1, `+long+`)`, `insert into pet values (1, 1)`)
	d.commits("n1", `delete from account where id in (1, 4); insert into account values (10, 0)`, transfer(2, 5, 100),
		`delete from t; delete from pet; delete from person where id = 2`)
	d.starve()
	told := d.waiter("n2", transfer(1, 2, 10)+`; delete from account where id = 4; insert into account values (10, 7);
		update t set id = id; update pet set owner = 2`)
	d.reconnect()
	d.Must(d.unfence("n1", "n2"))
	d.confirmedBy("n2", "n1")
	d.Must(<-told)
	const rows = `select concat((select string_agg(a::text, '' order by id) from account a where balance <> 1000 or id = 4),
		(select pet from pet), (select v = ` + long + ` from t))`
	if got, want := d.Text("n1", rows), "(1,990)(2,1010)(10,7)(1,2)t"; got != want {
		t.Fatalf("n1 has confirmed with %s, want %s", got, want)
	}

	d.fence("n1", "n2")
	d.lost = []string{"n2"}
	if !term.Unverified(d.Engine.ObserveAll(d.ctx, "n2"), "n3") {
		t.Error("n3 may serve without the changes that no recovery replays")
	}
	if _, err := d.run("n3"); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"n1", "n3"} {
		if got := d.Text(node, `select balance::text from account where id = 1`); got != "990" {
			t.Errorf("%s has a balance of %s, want 990", node, got)
		}
	}
}

// n1 is behind, and has applied a commit that nobody may confirm. The comparison ends its session, and keeps its rows.
func TestComparisonKeepsAWaitingCommit(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := withRows(t, true)
	d.mark("n2", "n1", term.Behind{Predecessor: "n3", Successor: "n2"}.Rows())
	d.starve()
	told := d.waiter("n2", `insert into t values (1, 'waiting')`)
	_, err := d.run()
	d.Must(err)
	if got := d.Text("n1", `select count(*)::text from t`); got != "1" {
		t.Fatal("the comparison has deleted the row")
	}
	if <-told == nil {
		t.Error("the commit was acknowledged without a confirmation")
	}
}

// The rows of a table without a key cannot be taken from the WAL.
func TestUndoEndsAWaitingCommitAsALastResort(t *testing.T) {
	t.Parallel()
	pgtest.Exhaustive(t)
	d := depose(t, true)
	d.Exec("n1", `delete from note`)
	d.starve()
	told := d.waiter("n2", `update note set body = 'new'`)
	d.reconnect()
	d.Must(d.unfence("n1", "n2"))
	if got := d.Text("n1", `select string_agg(body, ' ') from note`); got != "new new" || <-told == nil {
		t.Errorf("n1 has %q, or the commit was acknowledged", got)
	}
}

// n2 is lost, and only n1 has its last commit.
func TestUndoWaitsForTheRecoveryOfTheSuccessor(t *testing.T) {
	t.Parallel()
	d := depose(t, true)
	d.Exec("n1", transfer(1, 2, 100))
	d.fence("n3", "n2")
	d.Exec("n2", transfer(2, 3, 10))
	d.reconnect()
	d.Arrives(d.ctx, "n2", "n1")
	d.fence("n1", "n2")
	d.lost = []string{"n2"}
	err := d.unfence("n1", "n3")
	if err == nil || topology.ClassOf(err) != topology.Conflict || !strings.Contains(err.Error(), "the rejoin waits until the recovery of n2") {
		t.Errorf("the rejoin does not yield to the recovery: %v", err)
	}
	d.becomes("n1", `select balance from account where id = 2`, "990")
}

// n2 had deposed n1 only on itself, and n1 has gone on with n3.
func TestStaleDeposalLeavesNothingOut(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, lost := range map[string][]string{"follower up": nil, "follower down": {"n3"}} {
		t.Run(name, func(t *testing.T) {
			d := withRows(t, true)
			d.mark("n2", "n1", term.Deposed{End: d.fence("n2", "n1")}.Rows())
			d.Exec("n1", transfer(1, 2, 100))
			end := d.Text("n1", `select pg_current_wal_insert_lsn()::text`)
			d.Arrives(d.ctx, "n1", "n3")
			d.becomes("n1", `select count(*) from pg_replication_slots where active and confirmed_flush_lsn >= '`+end+`'`, "1")
			d.lost = lost
			d.Must(d.unfence("n1", "n2"))
			d.CaughtUp()
			d.have(changedBalances, "1,900 2,1100")
			if lost == nil && len(d.closed) > 0 {
				t.Error("the primary was made read-only")
			}
		})
	}
}

// Only deposed nodes are up, and n1's tail was about to be undone when an operator makes n1 the primary.
func TestForcedPrimaryIsTheSource(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := depose(t, true)
	d.Exec("n1", transfer(1, 2, 100))
	d.reconnect()
	d.engine = &dying{Engine: d.Engine, calls: 1}
	if err := d.unfence("n1", "n2"); !errors.Is(err, errKilled) {
		t.Fatal(err)
	}
	d.engine, d.lost = d.Engine, []string{"n3"}
	d.fence("n3", "n2")
	d.mark("n1", "n2", term.Deposed{End: d.fence("n1", "n2")}.Rows())
	d.Exec("n2", transfer(2, 3, 10))
	if err := d.unfence("n1", "n2"); err == nil || !strings.Contains(err.Error(), "start n3") {
		t.Fatalf("the rejoin does not name n3: %v", err)
	}
	d.Exec("n2", `select pg_replication_origin_drop(roname) from pg_replication_origin where roname ~ 'n1=!'`)
	d.Must(d.unfence("n1", "n2"))
	d.Must(d.unfence("n2", "n1"))
	for _, node := range []string{"n1", "n2"} {
		d.becomes(node, `select string_agg(a::text, '' order by id) from (`+changedBalances+`) a`, "(1,900)(2,1100)")
	}
}
