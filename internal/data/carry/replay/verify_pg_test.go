package replay

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// TestVerifyRepairsWhatReplayAloneDiverges has all ways in which a survivor's write can
// conflict with a transaction of the gap. Each row of table t is one case; the columns
// show who wrote last.
func TestVerifyRepairsWhatReplayAloneDiverges(t *testing.T) {
	t.Parallel()
	l := newLab(t, []string{`create table t (id text primary key, v text)`},
		`insert into t select 'old' || i, 'seed' from generate_series(1, 9) i`)

	// The gap, which n3 does not receive.
	l.Exec("n1", `insert into t select 'new' || i, 'n1' from generate_series(1, 9) i`)
	l.Exec("n3", hidden+`delete from t where id = 'old9'`)
	l.Exec("n1", `update t set v = 'n1' where id in ('old1', 'old2', 'old3', 'old9')`)
	l.Exec("n1", `delete from t where id in ('old4', 'old5', 'old6')`)
	l.CaughtUp("n1", "n2")
	// n3 lacks the row and skips n2's changes of it.
	l.Exec("n2", `update t set v = 'n2 later' where id = 'new1'`)
	l.Exec("n2", `delete from t where id = 'new2'`)
	l.Exec("n2", `update t set id = 'moved' where id = 'new3'`)
	// Rows that both have.
	l.Exec("n2", `update t set v = 'n2 later' where id = 'old1'`)
	l.Exec("n3", `update t set v = 'n3 later' where id = 'old2'`)
	l.Exec("n3", `delete from t where id = 'old3'`)
	// On n2 the row was deleted by n1, so it skips the later write of n3.
	l.Exec("n3", `update t set v = 'n3 later' where id = 'old4'`)
	l.lose()

	// After the fence the survivors work on.
	l.Exec("n2", `delete from t where id = 'new5'`)
	l.Exec("n2", `update t set v = 'n2 after' where id = 'new6'`)
	l.Exec("n2", `update t set id = 'moved after' where id = 'new8'`)
	l.watch()

	report, verified := l.heal()
	t.Logf("%+v\n%+v", report, verified)
	l.CaughtUp("n2", "n3")
	l.same("t")
	for id, want := range map[string]string{
		"new1": "n2 later", "new2": "", "new3": "", "moved": "n1", "old1": "n2 later", "old2": "n3 later", "old3": "",
		"old4": "n3 later", "old5": "", "new5": "", "new6": "n2 after", "new8": "", "moved after": "n1", "new7": "n1",
		// No deletion of it is known: it is restored, as n1's.
		"old9": "n1",
	} {
		for _, n := range []string{"n2", "n3"} {
			if got := l.Text(n, `select coalesce((select v from t where id = '`+id+`'), '')`); got != want {
				t.Errorf("%s: row %s is %q, want %q", n, id, got, want)
			}
		}
	}
	if got := l.watched("none"); len(got) != 0 {
		t.Errorf("the mesh would forward %d messages from n3: %v", len(got), got)
	}
	if got := l.watched("any"); len(got) == 0 {
		t.Error("the watching slot sees nothing, so it proves nothing")
	}

	// Once more: everything is equal now.
	second, touched, err := l.replay()
	l.Must(err)
	if second.Applied != 0 {
		t.Errorf("a second replay applied %d transactions", second.Applied)
	}
	again, err := l.verify(touched)
	l.Must(err)
	if again.Differing != 0 || again.Rows != verified.Rows {
		t.Errorf("a second verification found %+v after %+v", again, verified)
	}
}

// TestHealingOfTwoLaggards has four nodes. Two lack the gap, and the third survivor
// changes the gap's rows too: its changes reach the source and the laggards in different
// ways.
func TestHealingOfTwoLaggards(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, 4, []string{`create table t (id text primary key, v text)`},
		`insert into t select 'old' || i, 'seed' from generate_series(1, 9) i`)
	l.Exec("n1", `insert into t select 'new' || i, 'n1' from generate_series(1, 9) i`)
	l.Exec("n1", `update t set v = 'n1' where id in ('old1', 'old2')`)
	l.Exec("n1", `delete from t where id in ('old3', 'old4')`)
	l.CaughtUp("n1", "n2")
	l.Exec("n2", `update t set v = 'n2' where id in ('new1', 'old1')`)
	l.Exec("n2", `delete from t where id = 'new2'`)
	l.Exec("n2", `update t set id = 'moved' where id = 'new3'`)
	l.Exec("n4", `update t set v = 'n4' where id in ('old2', 'old3')`)
	l.CaughtUp("n2", "n3", "n4")
	l.lose()
	l.Exec("n2", `update t set id = 'moved after' where id = 'new4'`)
	var all []*keyset.Touched
	for _, n := range []string{"n3", "n4"} {
		_, touched, err := l.replayTo(n)
		l.Must(err)
		all = append(all, touched)
	}
	report, err := l.verify(all...)
	l.Must(err)
	t.Logf("%+v", report)
	want := l.dump("n2", "t")
	for _, n := range []string{"n3", "n4"} {
		if diff := cmp.Diff(want, l.dump(n, "t")); diff != "" {
			t.Errorf("%s differs (-n2 +%s):\n%s", n, n, diff)
		}
	}
	for id, v := range map[string]string{
		"new1": "n2", "new2": "", "new3": "", "moved": "n1", "new4": "", "moved after": "n1",
		"old1": "n2", "old2": "n4", "old3": "n4", "old4": "", "new9": "n1",
	} {
		if got := l.Text("n3", `select coalesce((select v from t where id = '`+id+`'), '')`); got != v {
			t.Errorf("row %s is %q, want %q", id, got, v)
		}
	}
}

// TestVerifyNamesWhatStaysDifferent has a laggard whose own constraint refuses the
// winning row, and then a policy that repairs nothing.
func TestVerifyNamesWhatStaysDifferent(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v text)`})
	l.Exec("n3", `alter table t add constraint refuse check (v <> 'n2 later')`)
	l.Exec("n1", `insert into t select i, 'n1' from generate_series(1, 100) i`)
	l.CaughtUp("n1", "n2")
	l.Exec("n2", `update t set v = 'n2 later' where id = 7`)
	l.Exec("n2", `update t set v = 'fine' where id = 8`)
	l.lose()
	_, touched, err := l.replay()
	l.Must(err)

	peers := []bykey.Peer{
		{Node: "n2", Gate: &l.gate, Conn: l.connect("n2", ""), Authors: l.authors("n2")},
		{Node: "n3", Gate: &l.gate, Conn: l.connect("n3", ""), Authors: l.authors("n3")},
	}
	barrier := func(ctx context.Context) error { return l.Mesh.WaitCaughtUp(ctx, "n2", "n3") }
	report, err := bykey.Verify(t.Context(), peers, []*keyset.Touched{touched}, barrier, bykey.Policy{ReportOnly: true})
	wantDiverged(t, err, "public.t(id=7); public.t(id=8)")
	if report.Differing != 2 || report.Repaired != 0 {
		t.Errorf("report only: %+v", report)
	}
	report, err = bykey.Verify(t.Context(), peers, []*keyset.Touched{touched}, barrier, bykey.Policy{})
	wantDiverged(t, err, "1 rows differ between the survivors: public.t(id=7); a repair failed")
	if report.Rows != 100 || report.Differing != 2 || report.Repaired != 1 {
		t.Errorf("report: %+v", report)
	}
	// With the obstacle gone, the same verification succeeds.
	l.Exec("n3", `alter table t drop constraint refuse`)
	report, err = bykey.Verify(t.Context(), peers, []*keyset.Touched{touched}, barrier, bykey.Policy{})
	l.Must(err)
	if report.Differing != 1 || report.Repaired != 1 {
		t.Errorf("report: %+v", report)
	}
	l.same("t")
}

func wantDiverged(t *testing.T, err error, says string) {
	t.Helper()
	var f *topology.Fault
	if !errors.As(err, &f) || f.Code != "diverged" || f.Class != topology.Permanent || !strings.Contains(err.Error(), says) {
		t.Fatalf("error is %v, want a permanent fault diverged with %q", err, says)
	}
}

// TestVerifyGivesUpOnRowsThatNeverSettle has a row that changes at every barrier.
func TestVerifyGivesUpOnRowsThatNeverSettle(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v int)`})
	l.Exec("n1", `insert into t values (1, 0)`)
	l.lose()
	_, touched, err := l.replay()
	l.Must(err)
	peers := []bykey.Peer{
		{Node: "n2", Gate: &l.gate, Conn: l.connect("n2", ""), Authors: l.authors("n2")},
		{Node: "n3", Gate: &l.gate, Conn: l.connect("n3", ""), Authors: l.authors("n3")},
	}
	// The stream from n2 is interrupted, so that n3 never has the latest version.
	l.Mesh.Link("n2", "n3").Cut()
	l.Exec("n2", `update t set v = v + 1`)
	_, err = bykey.Verify(t.Context(), peers, []*keyset.Touched{touched}, func(context.Context) error {
		l.Exec("n2", `update t set v = v + 1`)
		return nil
	}, bykey.Policy{Rounds: 4})
	var f *topology.Fault
	if !errors.As(err, &f) || f.Code != "unsettled" || f.Class != topology.Transient {
		t.Fatalf("error is %v, want a transient fault unsettled", err)
	}
}
