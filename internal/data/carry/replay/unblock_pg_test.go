package replay

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// TestUnblockRowsOfAForgottenGap: n2 deletes rows of the gap. n3 skips that and then gets
// the rows by the gap; the keys of the gap are forgotten when the recovery ends. n2
// inserts the rows again. n4 changes one of them at once, and n3 receives that before the
// row itself: then all have the same version. n3's own later writes stay, because n2 has
// never had them.
func TestUnblockRowsOfAForgottenGap(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, 4, []string{`create table t (id int primary key, v text)`}, `insert into t values (0, 'old')`)
	l.Exec("n1", `insert into t values (1, 'n1'), (2, 'n1'), (3, 'n1')`)
	l.lose()
	l.Exec("n2", `delete from t where id in (1, 2)`)
	l.CaughtUp("n2", "n3", "n4")
	_, _, err := l.replayTo("n3")
	l.Must(err)

	l.Exec("n3", `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n2", `insert into t values (1, 'n2')`)
	l.Exec("n2", `insert into t values (2, 'n2'), (4, 'n2')`)
	l.CaughtUp("n2", "n4")
	l.Exec("n4", `update t set v = 'n4' where id = 2`)
	l.CaughtUp("n4", "n2")
	l.CaughtUp("n4", "n3")
	if got := l.Text("n3", `select v from t where id = 2`); got != "n4" {
		t.Fatalf("n3 has %s, want the UPDATE of n4 on top of the gap's row", got)
	}
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)

	off := l.caughtUpUnblocking()
	if n := off.Len(); n != 2 {
		t.Errorf("%d rows were removed, want 1 and 2", n)
	}
	report, err := l.verify(off)
	l.Must(err)
	if report.Repaired != 1 {
		t.Errorf("%+v: want that n3 is given n4's version of 2", report)
	}
	const all = `select string_agg(id || v, ' ' order by id) from t`
	for _, n := range []string{"n2", "n3"} {
		if got, want := l.Text(n, all), "0old 1n2 2n4 3n1 4n2"; got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
	}
	l.same("t")

	// The transaction is applied while the rows are read: its own rows do not block it.
	l.Exec("n3", `alter subscription sub_n3_from_n2 disable`)
	found, err := l.unblockAfter(t.Context(), func() {
		l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)
		l.Exec("n2", `insert into t values (8, 'n2')`)
		l.CaughtUp("n2", "n3")
	})
	l.Must(err)
	if n := found.Len(); n != 0 || l.Text("n3", `select v from t where id = 8`) != "n2" {
		t.Errorf("%d rows were removed, want that what has just been applied stays", n)
	}

	// Of two rows that were written concurrently, none is outdated.
	l.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n3", `insert into t values (9, 'n3')`)
	l.Exec("n2", `insert into t values (9, 'n2')`)
	found, err = l.unblock(t.Context())
	l.Must(err)
	if n := found.Len(); n != 0 || l.Text("n3", `select v from t where id = 9`) != "n3" {
		t.Errorf("%d rows were removed, want that n3 keeps what no other node has had", n)
	}
}

// n2 gives its rows other keys, and only then gets n3's older ones with the same keys. To have had those does not mean that
// it has deleted them.
func TestUnblockKeepsRowsThatTheProviderGotLater(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, 3, []string{`create table t (id int primary key, v text)`}, `insert into t values (0, 'old')`)
	l.lose()
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n3", false), l.Mesh.Follow(t.Context(), "n3", "n2", false))
	l.Exec("n3", `insert into t values (1, 'n3'), (2, 'n3')`)
	l.Exec("n2", `insert into t values (1, 'n2'), (2, 'n2')`)
	l.Exec("n2", `update t set id = id + 100 where v = 'n2'`)
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n3", true))
	l.Eventually("n2 has the rows of n3", func() error {
		if l.Text("n2", `select count(*)::text from t where v = 'n3'`) != "2" {
			return errors.New("not yet")
		}
		return nil
	})
	l.Exec("n2", `update t set v = 'changed' where id = 2`)
	found, err := l.unblock(t.Context())
	l.Must(err)
	l.holds("n3", "t", "(0,old) (1,n3) (2,n3)")
	if found.Len() != 0 {
		t.Errorf("%d rows were removed", found.Len())
	}
}

// TestUnblockUniqueValues: n2 deletes rows of the gap, or changes their unique values. n3
// skips that and then gets the rows by the gap; the keys of the gap are forgotten when
// the recovery ends. On n2 other rows get the values, by INSERT and by UPDATE. n3's own
// later writes stay, because n2 has never had them; so do rows that conflict in a partial
// index.
func TestUnblockUniqueValues(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, 4, []string{
		`create table t (id int primary key, u int unique, a int, b text, p int, v text)`,
		`create unique index on t (a, b)`, `create unique index on t (p) where p > 0`,
	}, `insert into t values (0, 0, 0, 'old', 0, 'old')`)
	l.Exec("n1", `insert into t select i, i, i, 'x', i, 'n1' from generate_series(1, 7) i`)
	l.lose()
	l.Exec("n2", `delete from t where id in (1, 3, 6, 7)`)
	l.Exec("n2", `update t set u = -5 where id = 5`)
	l.Exec("n2", `update t set u = -2, v = 'moved' where id = 2`)
	l.CaughtUp("n2", "n3", "n4")
	_, _, err := l.replayTo("n3")
	l.Must(err)

	l.Exec("n2", `insert into t values (11, 1, -1, 'x', 0, 'deleted')`)
	l.Exec("n2", `update t set u = 2, v = 'moved' where id = 0`)
	l.Exec("n2", `begin; update t set a = -4 where id = 4; insert into t values (13, -3, 3, 'x', 0, 'two columns'), (14, null, 4, 'x', 0, 'moved by it'); commit`)
	off := l.caughtUpUnblocking()
	if n := off.Len(); n != 3 {
		t.Errorf("%d rows were removed, want 1, 2 and 3", n)
	}
	const all = `select string_agg(concat_ws(' ', id, u, v), ', ' order by id) from t`
	want := "0 2 moved, 2 -2 moved, 4 4 n1, 11 1 deleted, 13 -3 two columns, 14 moved by it"
	if got := l.Text("n3", all+` where id not in (5, 6, 7)`); got != want {
		t.Errorf("n3 has %s before the comparison, want %s", got, want)
	}
	_, err = l.verify(off)
	l.Must(err)
	for _, n := range []string{"n2", "n3"} {
		if got := l.Text(n, all+` where id not in (5, 6, 7)`); got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
	}

	l.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n3", `insert into t values (8, -5, 8, 'y', 0, 'n3'), (9, 9, 9, 'y', 0, 'n3')`)
	l.Exec("n2", `insert into t values (15, 5, 15, 'y', 0, 'n2'), (17, 7, 17, 'y', 0, 'n2'), (19, 9, 9, 'y', 6, 'n2')`)
	found, err := l.unblock(t.Context())
	if err == nil || !strings.Contains(err.Error(), `"t_u_key"`) || !strings.Contains(err.Error(), "(id=8)") {
		t.Errorf("%v: want that n2's version of 5 does not fit beside the row 8 of n3", err)
	}
	if n, got := found.Len(), l.Text("n3", all+` where id in (5, 6, 7, 8, 9)`); n != 2 || got != "5 5 n1, 6 6 n1, 8 -5 n3, 9 9 n3" {
		t.Errorf("%d rows were tried, and n3 has %s: want that 7 goes and n3 keeps what no other node has had, and what meets in a partial index", n, got)
	}
}

// caughtUpUnblocking waits until n3 has all that n2 has committed, and meanwhile removes
// blocking rows.
func (l *lab) caughtUpUnblocking() *keyset.Touched {
	l.Helper()
	off := keyset.New()
	ctx, cancel := context.WithTimeout(l.Context(), time.Minute)
	defer cancel()
	l.Must(unblock.Meanwhile(ctx,
		func(ctx context.Context) error { return l.Mesh.WaitCaughtUp(ctx, "n2", "n3") },
		func(ctx context.Context) {
			found, err := l.unblock(ctx)
			if err != nil && ctx.Err() == nil {
				l.Error(err)
			}
			off, err = keyset.Merge([]*keyset.Touched{off, found})
			if err != nil {
				l.Error(err)
			}
		}))
	return off
}

// unblock is Unblock for n3, which reads from n2.
func (l *lab) unblock(ctx context.Context) (*keyset.Touched, error) {
	l.Helper()
	return l.unblockAfter(ctx, func() {})
}

// unblockAfter calls then after n3's progress was read.
func (l *lab) unblockAfter(ctx context.Context, then func()) (*keyset.Touched, error) {
	l.Helper()
	progress := func() topology.LSN {
		return l.lsn("n3", `select coalesce(pg_replication_origin_progress('`+l.origin("n3", "n2")+`', false), '0/0')::text`)
	}
	from := progress()
	then()
	slot := l.Text("n3", `select subslotname::text from pg_subscription where subname = 'sub_n3_from_n2'`)
	stream, err := wal.OpenNext(ctx, l.connect("n2", "replication=database"), from, wal.StreamOptions{
		Node: "n2", Slot: slot, Publications: []string{localpg.Publication}, Until: l.flushed("n2"),
	})
	if err != nil {
		return keyset.New(), err
	}
	defer func() { l.Must(stream.Close(context.WithoutCancel(ctx))) }()
	return unblock.Unblock(ctx, l.peers(), unblock.Blocked{
		Node: "n3", Provider: "n2", Next: stream,
		Waits: func(context.Context) (bool, error) { return progress() == from, nil },
	}, "n1", l.conflicts)
}
