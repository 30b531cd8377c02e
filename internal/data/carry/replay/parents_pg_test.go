package replay

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/unique/unblock"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

const usersAndOrders = `create table users (id int primary key, v text unique); create table orders (id int primary key, v int references users)`

// touching returns the rows with the ids from 1 to n of the tables.
func touching(n int, tables ...string) *keyset.Touched {
	touched := keyset.New()
	for _, table := range tables {
		for id := 1; id <= n; id++ {
			touched.Add(topology.TableName{Schema: "public", Name: table}, []string{"id"}, keyset.Key{strconv.Itoa(id)}, "")
		}
	}
	return touched
}

func (l *lab) wantFault(err error, code, text string) {
	l.Helper()
	if fault, ok := errors.AsType[*topology.Fault](err); !ok || fault.Code != code || !strings.Contains(err.Error(), text) {
		l.Fatalf("got %v, want %s with %q", err, code, text)
	}
}

// The comparison after a gap, and its undo, write related rows in an order that the foreign keys allow.
func TestVerifyAndUndoKeepForeignKeys(t *testing.T) {
	t.Parallel()
	l := newLab(t, []string{usersAndOrders}, `insert into users values (1, 'a'), (2, 'b'); insert into orders values (1, 1), (2, 2)`)
	// The changed order is confirmed a round before its new user is.
	l.unsent("n2", `insert into users values (3, 'c'); update orders set v = 3 where id = 1; delete from orders where id = 2; delete from users where id = 2`)
	_, err := l.verify(touching(3, "orders", "users"))
	l.Must(err)
	l.everywhere("users", "(1,a) (3,c)")
	l.everywhere("orders", "(1,3)")

	saved := map[string][]gate.Saved{}
	for _, s := range l.gate.saved {
		saved[s.Table.Name] = append(saved[s.Table.Name], s)
	}
	l.undoes("1 restored, 2 refused", saved["orders"], false)
	l.undoes("1 already_restored, 2 restored, 2 restored", append(saved["orders"], saved["users"]...), false)
	l.everywhere("orders", "(1,1) (2,2)")

	l.unsent("n2", `delete from users where id = 3`)
	l.unsent("n3", `insert into orders values (9, 3)`)
	_, err = l.verify(touching(3, "users"))
	l.wantFault(err, "diverged", "public.users(id=3); a repair failed: on n3, rows of public.orders with (v)=(3) would lose their parent")
	l.holds("n3", "users", "(1,a) (2,b) (3,c)")
}

// More children differ than are judged at once, and their parent is read after them.
func TestVerifyWaitsForLaterTables(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const orders = 20_500
	l := newLab(t, []string{usersAndOrders}, `insert into users values (1, 'a')`)
	l.unsent("n2", `insert into users values (2, 'b'); insert into orders select i, 1 + (i % 1000 = 0)::int from generate_series(1, `+strconv.Itoa(orders)+`) i`)
	report, err := l.verify(touching(orders, "orders"), touching(2, "users"))
	l.Must(err)
	if report.Repaired != orders+1 {
		t.Errorf("%d rows repaired", report.Repaired)
	}
}

// Two nodes have inserted the same value or key. The replay lets one row give way only if that has no children.
func TestReplayKeepsParents(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const (
		gap     = `insert into users values (1, 'x'); insert into orders values (1, 1)`
		laggard = `insert into users values (2, 'x'); insert into orders values (2, 2)`
	)
	for name, c := range map[string]struct {
		// first and second are the writes in their order: gap on n1, the other on n3.
		first, second string
		// keeps is the node on which the loser has children; empty if it has none. users are those of n2 and n3 in the end.
		keeps string
		users [2]string
	}{
		"the gap's row has lost":           {gap, laggard, "n2", [2]string{"(1,x)", "(2,x)"}},
		"the laggard's row has lost":       {laggard, gap, "n3", [2]string{"(1,x)", "(2,x)"}},
		"a row with the same key has lost": {`insert into users values (1, 'y'); insert into orders values (2, 1)`, gap, "n3", [2]string{"(1,x)", "(1,y)"}},
		"only the winner has children":     {`insert into users values (2, 'x')`, gap, "", [2]string{"(1,x)", "(1,x)"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, []string{usersAndOrders})
			l.clashWait = 2 * time.Second
			l.Mesh.Link("n3", "n1").Cut()
			l.Mesh.Link("n3", "n2").Cut()
			for _, sql := range []string{c.first, c.second} {
				l.Exec(map[bool]string{true: "n1", false: "n3"}[sql == gap], sql)
			}
			l.lose()
			l.Must(l.Mesh.Link("n3", "n2").Heal())
			if c.keeps == "" {
				l.heal()
			} else {
				_, _, err := l.replay()
				l.wantFault(err, "constraint_violated", "on "+c.keeps+", rows of public.orders")
				l.wantSaved()
			}
			l.holds("n2", "users", c.users[0])
			l.holds("n3", "users", c.users[1])
		})
	}
}

// The laggard has a user and an order that the source has deleted. Its worker fails when the source inserts the user again.
func TestBlockingParentIsOnlyTakenOutToReturn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{usersAndOrders})
	l.Exec("n1", `insert into users values (1, 'n1'); insert into orders values (1, 1)`)
	l.lose()
	l.Exec("n2", `delete from orders; delete from users`)
	l.CaughtUp("n2", "n3")
	_, touched, err := l.replay()
	l.Must(err)
	l.Exec("n2", `insert into users values (1, 'n2')`)

	tried, err := unblock.Free(t.Context(), l.peers(), []string{"n3"}, touching(1, "users"), "n1", l.conflicts)
	if len(tried) > 0 || !integrity.Violated(err) {
		t.Errorf("Free has tried %v: %v", tried, err)
	}
	l.holds("n3", "users", "(1,n1)")
	_, err = l.verify(touched, l.caughtUpUnblocking())
	l.Must(err)
	l.everywhere("users", "(1,n2)")
	l.everywhere("orders", "")
}

// The source has deleted a parent with its child, and given its unique value to another row. The parent's table comes first.
func TestBlockingParentGoesAfterItsChildren(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table accounts (id int primary key, v text unique); create table orders (id int primary key, v int references accounts)`})
	l.Exec("n1", `insert into accounts values (1, 'a@x'); insert into orders values (1, 1)`)
	l.lose()
	l.Exec("n2", `delete from orders; delete from accounts`)
	l.CaughtUp("n2", "n3")
	_, touched, err := l.replay()
	l.Must(err)
	l.Exec("n2", `insert into accounts values (2, 'a@x')`)

	if _, err := unblock.Free(t.Context(), l.peers(), []string{"n3"}, touched, "n1", l.conflicts); !integrity.Violated(err) {
		t.Errorf("the parent was not refused at first: %v", err)
	}
	_, err = unblock.Free(t.Context(), l.peers(), []string{"n3"}, touched, "n1", l.conflicts)
	l.Must(err)
	l.CaughtUp("n2", "n3")
	l.everywhere("accounts", "(2,a@x)")
	l.everywhere("orders", "")
}

// The gap deletes a user with an order that the laggard has changed since. The later update does not bring the order back.
func TestAnUpdateDoesNotOutliveItsParent(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{usersAndOrders}, `insert into users values (1, 'a'), (2, 'b'); insert into orders values (1, 1), (2, 2)`)
	l.Exec("n1", `delete from orders; delete from users where id = 1`)
	l.lose()
	l.Exec("n3", `update orders set v = v`)
	_, touched, err := l.replay()
	l.Must(err)
	_, err = l.verify(touched)
	l.Must(err)
	l.everywhere("users", "(2,b)")
	l.everywhere("orders", "(2,2)")
}

// The laggard's index misses a row, so the replay skips its update.
func TestGapMeetsADamagedIndex(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id text primary key, v text)`}, `insert into t values ('a', 'old')`)
	const index = `set allow_system_table_mods = on; update pg_index set (indisready, indisvalid) = (not indisready, not indisvalid) where indexrelid = 't_pkey'::regclass`
	l.Exec("n3", index)
	l.unsent("n3", `insert into t values ('b', 'old')`)
	l.Exec("n3", index)
	for _, n := range []string{"n1", "n2"} {
		l.unsent(n, `insert into t values ('b', 'old')`)
	}
	l.Exec("n1", `update t set v = 'new'`)
	l.lose()
	_, touched, err := l.replay()
	l.Must(err)
	_, err = l.verify(touched)
	l.wantFault(err, "index_corrupt", "an index of public.t is corrupt: it does not find the existing row (b)")

	id := "b"
	lent := unblock.LentRow{Table: topology.TableName{Schema: "public", Name: "t"}, Values: map[string]*string{"id": &id}, At: time.Now()}
	l.wantFault(unblock.Lend(t.Context(), l.peers()[0], "n2", []unblock.LentRow{lent}), "index_corrupt", "REINDEX")

	l.Exec("n3", `reindex table t`)
	_, err = l.verify(touched)
	l.Must(err)
	l.everywhere("t", "(a,new) (b,new)")
}
