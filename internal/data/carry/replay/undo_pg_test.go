package replay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
)

// memoryGate keeps saved versions, unless it is told to fail.
type memoryGate struct {
	mu           sync.Mutex
	saved        []gate.Saved
	closed, full error
}

func (g *memoryGate) Admit(context.Context, gate.Intent) error { return g.closed }

func (g *memoryGate) Save(_ context.Context, versions []gate.Saved) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.full == nil {
		g.saved = append(g.saved, versions...)
	}
	return g.full
}

// wantSaved checks and returns what was saved since the last call.
func (l *lab) wantSaved(want ...string) []gate.Saved {
	l.Helper()
	saved := l.gate.saved
	l.gate.saved = nil
	var got []string
	for _, s := range saved {
		got = append(got, fmt.Sprintf("%s %s %s %s", s.Node, s.Fate, s.Reason, bytes.Join(s.ValuesOf([]string{"id", "v"}), []byte(","))))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		l.Errorf("saved %q, want %q", got, want)
	}
	return saved
}

func (l *lab) undoes(want string, saved []gate.Saved, dryRun bool) {
	l.Helper()
	all, err := bykey.Undo(l.Context(), l.peers(), saved, dryRun)
	l.Must(err)
	var got []string
	for _, u := range all {
		got = append(got, u.Saved.Key[0]+" "+string(u.State))
	}
	slices.Sort(got)
	if strings.Join(got, ", ") != want {
		l.Errorf("undo: %q, want %s", got, want)
	}
}

func TestReplaySavesTheLosingSide(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v text)`}, `insert into t values (1, 'old'), (2, 'old')`)
	l.unsent("n3", `insert into t values (3, 'early')`)
	l.Exec("n1", `update t set v = 'gap'; insert into t values (3, 'a "b" \ (c)')`)
	l.lose()
	l.Exec("n3", `update t set v = '' where id = 2`)

	l.gate.full = errors.New("the disk is full")
	if _, _, err := l.replay(); !errors.Is(err, l.gate.full) || l.progress("n3") != l.floor {
		t.Fatalf("got %v and progress %s, although nothing could be saved", err, l.progress("n3"))
	}
	l.holds("n3", "t", `(1,old) (2,"") (3,early)`)

	l.gate.full = nil
	l.eventually("the first session has ended", func() bool {
		return l.Text("n3", `select count(*)::text from pg_locks where locktype = 'advisory'`) == "0"
	})
	l.heal()
	saved := l.wantSaved("n3 discarded conflict_policy 2,gap", "n3 overwritten conflict_policy 3,early")
	l.undoes("2 restored, 3 restored", saved, false)
	l.everywhere("t", "(1,gap) (2,gap) (3,early)")
}

func TestRepairsCanBeUndone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v text unique)`, `create table bag (id int, v text)`, `alter table bag replica identity full`},
		`insert into t values (1, 'a'), (2, 'b'), (3, null), (4, 'd')`, `insert into bag values (1, null), (1, null)`)
	l.unsent("n2", `delete from t where id = 3; update t set v = null; update t set v = (array['b', 'a', '', 'x'])[id]; delete from bag`)
	for _, obstacle := range []*error{&l.gate.closed, &l.gate.full} {
		*obstacle = errors.New("not now")
		if _, err := l.repairRows(bykey.Policy{}, "t", "1", "2", "3", "4"); !errors.Is(err, *obstacle) {
			t.Errorf("got %v, want the gate's error", err)
		}
		*obstacle = nil
		l.holds("n3", "t", "(1,a) (2,b) (3,) (4,d)")
	}
	l.decides("conflict_policy conflict_policy logged_deletion conflict_policy", bykey.Policy{}, "t", "1", "2", "3", "4")
	saved := l.wantSaved("n3 deleted logged_deletion 3,", "n3 overwritten conflict_policy 1,a", "n3 overwritten conflict_policy 2,b", "n3 overwritten conflict_policy 4,d")
	l.Exec("n2", `update t set v = 'since' where id = 4`)
	l.CaughtUp("n2", "n3")

	l.undoes("1 restored, 2 restored, 3 restored, 4 written_since", saved, true)
	l.everywhere("t", "(1,b) (2,a) (4,since)")
	l.undoes("1 restored, 2 restored, 3 restored, 4 written_since", saved, false)
	l.undoes("1 already_restored, 2 already_restored, 3 already_restored, 4 written_since", saved, false)
	l.everywhere("t", "(1,a) (2,b) (3,) (4,since)")
	l.wantSaved("n2 overwritten undo 1,b", "n2 overwritten undo 2,a", "n3 overwritten undo 1,b", "n3 overwritten undo 2,a")

	// The application happens to make the rows as the repair had left them.
	l.Exec("n2", `delete from t where id = 3; update t set v = 'x' where id = 4`)
	l.CaughtUp("n2", "n3")
	l.undoes("1 already_restored, 2 already_restored, 3 written_since, 4 written_since", saved, false)

	bag := bykey.RowSet{Table: saved[0].Table, KeyColumns: []string{"id", "v"}, Whole: true, Keys: []keyset.Key{keyset.WholeKey([][]byte{[]byte("1"), nil})}}
	bag.Table.Name = "bag"
	_, err := bykey.CompareRows(l.Context(), l.peers(), bag, func(context.Context) error { return nil }, bykey.Policy{Source: "n2"})
	l.Must(err)
	l.everywhere("bag", "")
	l.undoes("=1 restored", l.wantSaved("n3 deleted operator 1,"), false)
	l.everywhere("bag", "(1,) (1,)")
}
