package nodes_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// reunitedDoc is the part of readmit's JSON that these tests read.
type reunitedDoc struct {
	Readmitted bool
	Reunited   struct {
		Verified  bool
		Event     string
		Steps     []string
		Lacks     string `json:"lacks_since"`
		Wrote     string `json:"wrote_since"`
		Repaired  map[string]struct{ Added, Replaced, Deleted int64 }
		Conflicts []struct{ Key []string }
		Replaced  struct{ Rows int } `json:"replaced_rows"`
		Notes     []string
	}
}

// standby makes a standby of n1, which has what n1 has now and gets nothing more, and saves its data.
func (l *lab) standby() (dir string) {
	l.Helper()
	ctx, n1, dir := l.Context(), l.Mesh.Node("n1"), filepath.Join(l.TempDir(), "standby")
	filled := pgtest.Value[time.Time](l.Lab, "n1", `SELECT clock_timestamp()`)
	l.Must(n1.Stop(ctx, localpg.Fast), n1.SaveData(dir), n1.Start(ctx))
	l.reconnect()
	s := pgtest.Server(l.T, localpg.ServerOptions{Name: "standby", Major: n1.Major()})
	l.Must(s.Stop(ctx, localpg.Fast), s.LoadData(dir), s.BeStandby())
	s.SetConf("primary_conninfo", n1.DSNFor("postgres"))
	l.Must(s.Start(ctx))
	l.Eventually("what n1 wrote before is a second old: it may not count as written after the two parted", func() error {
		if !pgtest.Value[bool](l.Lab, "n1", `SELECT clock_timestamp() > $1::timestamptz + interval '1 second'`, filled) {
			return errors.New("not yet")
		}
		return nil
	})
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `INSERT INTO account SELECT i, $1, i FROM generate_series(70001 + 100 * right($1, 1)::int, 70050 + 100 * right($1, 1)::int) i`, n)
	}
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	at := l.Text("n1", `SELECT pg_current_wal_flush_lsn()::text`)
	l.Eventually("the standby has replayed this", func() error {
		got, err := localpg.Value[bool](ctx, s, `SELECT pg_last_wal_replay_lsn() >= $1::pg_lsn`, at)
		if err == nil && !got {
			err = errors.New("not yet")
		}
		return err
	})
	dir = filepath.Join(l.TempDir(), "late")
	l.Must(s.Stop(ctx, localpg.Fast), s.SaveData(dir))
	return dir
}

// reconnect has the others read from n1 again after its restart: pglogical may wait for minutes.
func (l *lab) reconnect() {
	l.Helper()
	ctx := l.Context()
	if l.Mesh.Engine() != localpg.Native {
		for _, n := range []string{"n2", "n3"} {
			l.Must(l.Mesh.Follow(ctx, n, "n1", false), l.Mesh.Follow(ctx, n, "n1", true))
		}
	}
	l.Must(l.Mesh.WaitStreaming(ctx))
}

// promote starts the standby's data in n1's place.
func (l *lab) promote(dir string) {
	l.Helper()
	n1 := l.Mesh.Node("n1")
	l.Must(n1.LoadData(dir), n1.BeStandby(), n1.Start(l.Context()))
	l.Exec("n1", `SELECT pg_promote()`)
}

// equal checks that all nodes have the same rows.
func (l *lab) equal() {
	l.Helper()
	l.CaughtUp()
	for _, n := range []string{"n2", "n3"} {
		if l.rows(n) != l.rows("n1") {
			l.Errorf("%s and n1 have different rows", n)
		}
	}
}

// has checks which of some accounts every node has, and whose versions.
func (l *lab) has(want string) {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		got := l.Text(n, `SELECT coalesce(string_agg(id || ' ' || owner, ', ' ORDER BY id), '') FROM account WHERE id BETWEEN 80000 AND 80099 OR id IN (1, 2, 3, 1001, 1002, 1003, 2001, 2002)`)
		if got != want {
			l.Errorf("%s has\n%s, want\n%s", n, got, want)
		}
	}
}

// kept checks the file with the version of row 80002 that gave way, and puts it back under another key.
func (l *lab) kept(file string, rows int) {
	l.Helper()
	info, err := os.Stat(file)
	l.Must(err)
	line, err := os.ReadFile(file)
	l.Must(err)
	if rows != 1 || info.Mode().Perm() != 0o600 {
		l.Errorf("%d rows in a file with mode %s", rows, info.Mode())
	}
	l.Exec("n2", `INSERT INTO account (id, owner, amount) SELECT 70000, r.owner, r.amount FROM jsonb_populate_record(NULL::account, $1::jsonb -> 'row') r`, string(line))
	if got := l.Text("n2", `SELECT owner || ' ' || amount FROM account WHERE id = 70000`); got != "tail 1" {
		l.Errorf("the row that gave way was %q: %s", got, line)
	}
}

// A standby of n1 is promoted that lacks n1's last transactions, and others' that n1 had confirmed. All
// write on, and every row of both histories is on every node in the end.
func TestReadmitPromotedStandby(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, major := range []int{16, 18} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			t.Parallel()
			l := newLab(t, major)
			ctx := t.Context()
			l.fill()
			l.keepHistory(l.Mesh.Names()...)
			late := l.standby()

			// The standby lacks this: n1's tail, and what others sent it meanwhile.
			l.Exec("n1", `INSERT INTO account VALUES (80001, 'tail', 1), (80002, 'tail', 1), (80003, 'tail', 1)`)
			l.Exec("n1", `UPDATE account SET owner = 'tail' WHERE id = 1`)
			l.Exec("n1", `DELETE FROM account WHERE id = 2`)
			l.Exec("n1", `INSERT INTO loose VALUES ('tail', 1), ('tail', 1)`)
			l.Exec("n2", `INSERT INTO account VALUES (80010, 'hole', 1), (80011, 'hole', 1)`)
			l.Exec("n2", `DELETE FROM account WHERE id = 1001`)
			l.Must(l.Mesh.WaitCaughtUp(ctx))
			l.lose()
			l.Exec("n3", `UPDATE account SET owner = 'later' WHERE id IN (80001, 2001)`)
			l.Exec("n2", `DELETE FROM account WHERE id = 3`)

			l.promote(late)
			l.Eventually("n1 gets the update of a row that it lacks", func() error {
				if l.Text("n1", `SELECT owner FROM account WHERE id = 2001`) != "later" {
					return errors.New("not yet")
				}
				return nil
			})
			l.Exec("n1", `INSERT INTO account VALUES (80002, 'fork', 2), (80020, 'fork', 1), (80021, 'fork', 1)`)
			l.Exec("n1", `DELETE FROM account WHERE id IN (1002, 80021)`)
			l.Exec("n1", `UPDATE account SET owner = 'fork' WHERE id = 1003`)
			l.Exec("n1", `DELETE FROM account WHERE id = 2002`)
			l.Exec("n3", `UPDATE account SET owner = 'later' WHERE id IN (2002, 2003)`) // n1 gets this, and has only one of them

			var d reunitedDoc
			replaced := filepath.Join(t.TempDir(), "replaced.jsonl")
			l.ok(&d, "readmit", "n1", "--dry-run", "--replaced-rows", replaced)
			if d.Readmitted || d.Reunited.Verified || len(d.Reunited.Steps) == 0 || l.left("n2") != 3 {
				t.Errorf("dry run: %+v, %d left", d, l.left("n2"))
			}
			l.ok(&d, "readmit", "n1", "--yes", "--replaced-rows", replaced)
			if !d.Readmitted || !d.Reunited.Verified || d.Reunited.Event != "published" || d.Reunited.Lacks == "" || d.Reunited.Wrote == "" ||
				fmt.Sprint(d.Reunited.Conflicts) != "[{[2002]} {[80002]}]" {
				t.Errorf("%+v", d)
			}
			l.kept(replaced, d.Reunited.Replaced.Rows)
			l.event(events.NodeRejoined)
			l.has("1 tail, 1003 fork, 2001 later, 2002 later, 80001 later, 80002 fork, 80003 tail, 80010 hole, 80011 hole, 80020 fork")
			l.equal()
			for _, n := range l.Mesh.Names() {
				l.Exec(n, `INSERT INTO account VALUES (90000 + right($1, 1)::int, $1, 1)`, n)
			}
			l.equal()
			if got := pgtest.Value[int64](l.Lab, "n2", `SELECT count(*) FROM pg_replication_origin WHERE roname ~ '^healer:(bar|fence|gap|owed)'`); got != 0 {
				t.Errorf("%d marks are left", got)
			}
		})
	}
}

// While a restored node and the others are written to, the command is killed in every stage and run
// again.
func TestReadmitRestoredKilled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, 18)
	ctx, n1, backup := t.Context(), l.Mesh.Node("n1"), filepath.Join(t.TempDir(), "backup")
	l.fill()
	l.keepHistory("n2", "n3")
	l.Must(n1.Stop(ctx, localpg.Fast), n1.SaveData(backup), n1.Start(ctx), l.Mesh.WaitStreaming(ctx))
	stop := l.writes("n1")
	l.Exec("n2", `DELETE FROM account WHERE id BETWEEN 1400 AND 1500`)
	l.Eventually("n1 has written", func() error {
		if pgtest.Value[int64](l.Lab, "n1", `SELECT count(*) FROM entry WHERE region = 'n1' AND no > 10000`) < 100 {
			return errors.New("not yet")
		}
		return nil
	})
	stop()
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	l.lose()
	l.Must(n1.LoadData(backup), n1.Start(ctx))
	l.Exec("n1", `DELETE FROM account WHERE id = 400`)
	// Its log outgrows what the others have of it before anybody looks.
	l.Exec("n1", `SELECT pg_logical_emit_message(true, 'far', repeat('x', 8000000))`)

	writers := []func() int64{l.writes("n2"), l.writes("n3")}
	for _, stage := range []string{"join", "verify"} {
		l.killAt("n1: "+stage, "readmit", "n1", "--yes", "--replaced-rows", filepath.Join(t.TempDir(), "replaced"))
	}
	code, out, say := l.run(ctx, "n1\n", "readmit", "n1")
	if code != 0 || !strings.Contains(out, "all equal; n1 is back") {
		t.Fatalf("exit code %d\n%s%s", code, out, say)
	}
	for _, end := range writers {
		end()
	}
	l.equal()
	// The writers delete each third row of theirs, 40 transactions later.
	if got := pgtest.Value[int64](l.Lab, "n1", `SELECT count(*) FROM entry e WHERE region IN ('n2', 'n3') AND no >= 10000 AND no % 3 = 0
		AND no < (SELECT max(no) - 45 FROM entry WHERE region = e.region)`); got != 0 {
		t.Errorf("%d rows that were deleted meanwhile are back", got)
	}
	if got := pgtest.Value[int64](l.Lab, "n1", `SELECT count(*) FROM account WHERE id BETWEEN 1400 AND 1500`); got != 0 {
		t.Errorf("%d deleted rows are back", got)
	}
}

// n1 is restored from a backup twice. What it was given as rows the first time is no longer taken for what it
// lacks, so what it deletes after the second time stays deleted. A backup from before the first time knows
// nothing of that.
func TestReadmitRestoredAgain(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, 18)
	ctx, n1 := t.Context(), l.Mesh.Node("n1")
	l.fill()
	l.keepHistory("n2", "n3")
	save := func() string {
		dir := filepath.Join(t.TempDir(), "backup")
		l.Must(n1.Stop(ctx, localpg.Fast), n1.SaveData(dir), n1.Start(ctx), l.Mesh.WaitStreaming(ctx))
		return dir
	}
	restored := func(from string, while ...string) (d reunitedDoc) {
		l.Must(l.Mesh.WaitCaughtUp(ctx))
		l.lose()
		l.Must(n1.LoadData(from), n1.Start(ctx))
		for _, sql := range while {
			l.Exec("n1", sql)
		}
		l.ok(&d, "readmit", "n1", "--yes", "--replaced-rows", filepath.Join(t.TempDir(), "replaced"))
		if !d.Reunited.Verified {
			t.Fatalf("%+v", d)
		}
		l.equal()
		return d
	}
	first := save()
	l.Exec("n2", `INSERT INTO account VALUES (80001, 'tail', 1)`)
	l.Exec("n1", `INSERT INTO account VALUES (80002, 'tail', 1)`)
	was := restored(first, `INSERT INTO account VALUES (80003, 'fork', 1)`)
	l.has("1 n1, 2 n1, 3 n1, 1001 n2, 1002 n2, 1003 n2, 2001 n3, 2002 n3, 80001 tail, 80002 tail, 80003 fork")

	l.Exec("n2", `INSERT INTO account VALUES (80010, 'n2', 1)`)
	l.Exec("n1", `INSERT INTO account VALUES (80011, 'n1', 1), (80012, 'n1', 1)`)
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	second := save()
	l.Exec("n2", `DELETE FROM account WHERE id = 80012`)
	l.Exec("n1", `INSERT INTO account VALUES (80013, 'tail', 1)`)
	now := restored(second, `DELETE FROM account WHERE id IN (1, 80001, 80010, 80011)`)
	l.has("2 n1, 3 n1, 1001 n2, 1002 n2, 1003 n2, 2001 n3, 2002 n3, 80002 tail, 80003 fork, 80013 tail")
	if now.Reunited.Lacks <= was.Reunited.Lacks {
		t.Errorf("it lacks what was committed since %s, as the first time, since %s", now.Reunited.Lacks, was.Reunited.Lacks)
	}

	restored(first)
	l.has("2 n1, 3 n1, 1001 n2, 1002 n2, 1003 n2, 2001 n3, 2002 n3, 80002 tail, 80003 fork, 80013 tail")
}

// Without a history, nothing shows why a node lacks rows: the others keep them, and the operator chooses.
func TestReadmitEmptied(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, 17)
	ctx := t.Context()
	l.fill()
	late := l.standby()
	l.Exec("n1", `INSERT INTO account VALUES (80001, 'tail', 1)`)
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	l.lose()
	l.promote(late)
	l.Exec("n1", `SET session_replication_role = replica; TRUNCATE account`)
	before := l.rows("n2")
	old := pgtest.Value[int](l.Lab, "n2", `SELECT count(*) FROM account WHERE id <> 80001`)
	if r := l.merged("--dry-run"); r.Undecided["public.account"] != old {
		t.Errorf("undecided are %v, want %d accounts", r.Undecided, old)
	}
	l.fails("--prefer NODE", "readmit", "n1", "--yes")
	if r := l.merged("--yes", "--prefer", "n2"); l.rows("n2") != before {
		t.Errorf("rows were deleted: %+v", r)
	}
	l.equal()
}
