package replay

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// TestConstraintNamesBothRows has rows of the gap that a constraint of the laggard refuses,
// each in a table of its own: nothing is skipped, nothing of the transaction is committed,
// and the rows are named with their authors. After each is resolved by hand, the replay
// goes on to the next.
func TestConstraintNamesBothRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	cases := []struct {
		name, constraint, other string
		gap                     string
		otherKey                map[string]string
	}{
		{"unique", `create unique index $t_x on $t (code)`, `insert into $t values (9, 'it''s, (a)', 1)`, `insert into $t values (1, 'it''s, (a)', 2)`, map[string]string{"id": "9"}},
		{"unique of two columns", `create unique index $t_x on $t (code, n)`, `insert into $t values (9, 'a, b', 1)`, `insert into $t values (1, 'a, b', 1)`, map[string]string{"id": "9"}},
		{"unique expression", `create unique index $t_x on $t (lower(code)) where n > 0`, `insert into $t values (9, 'A', 1)`, `insert into $t values (1, 'a', 2)`, map[string]string{"id": "9"}},
		{"unique by an update", `create unique index $t_x on $t (code)`, `insert into $t values (9, 'a', 1)`, `update $t set code = 'a' where id = 5`, map[string]string{"id": "9"}},
		{"check", `alter table $t add constraint $t_x check (n < 100)`, `select 1`, `insert into $t values (1, 'a', 100)`, nil},
		{"exclusion", `alter table $t add constraint $t_x exclude using btree (n with =)`, `insert into $t values (9, 'b', 7)`, `insert into $t values (1, 'a', 7)`, map[string]string{"id": "9"}},
	}
	table := func(i int, sql string) string { return strings.ReplaceAll(sql, "$t", fmt.Sprintf("t%d", i)) }
	schema, seed := []string{`create table t (id text primary key, v text)`}, []string{}
	for i := range cases {
		schema = append(schema, table(i, `create table $t (id int primary key, code text, n int)`))
		seed = append(seed, table(i, `insert into $t values (5, 'seed', 0)`))
	}
	l := newLab(t, schema, seed...)
	lsns := make([]topology.LSN, len(cases))
	for i, c := range cases {
		l.Exec("n3", table(i, c.constraint))
		l.Exec("n1", table(i, `insert into $t values (100, 'before', 50)`))
		l.Exec("n1", table(i, fmt.Sprintf(`begin; insert into $t values (101, 'with', 51); insert into t values ('%d', ''); %s; commit`, i, c.gap)))
		l.CaughtUp("n1", "n2")
		lsns[i] = l.progress("n2")
	}
	l.lose()
	for i, c := range cases {
		l.conflicts = conflict.Stop
		if c.name == "exclusion" { // every policy stops at it
			l.conflicts = ""
		}
		at := l.committedAt("n2", fmt.Sprint(i))
		l.plant("n3", "n3", at.Add(-time.Minute), table(i, c.other))
		report, _, err := l.replay()
		var f *topology.Fault
		if !errors.As(err, &f) || f.Code != "constraint_violated" || f.Class != topology.Permanent || !strings.Contains(err.Error(), table(i, "$t_x")) {
			t.Fatalf("%s: error is %v", c.name, err)
		}
		id := map[bool]string{true: "5", false: "1"}[strings.HasPrefix(c.gap, "update")]
		want := []topology.RowConflict{{
			Kind: apply.ConstraintViolated, Table: table(i, "public.$t"), Key: map[string]string{"id": id}, OtherKey: c.otherKey, Node: "n3",
			Remote: topology.RowWrite{Node: "n1", At: at}, LSN: lsns[i], Constraint: table(i, "$t_x"), Action: topology.ActionStopped,
		}}
		if c.otherKey != nil {
			want[0].Local = &topology.RowWrite{Node: "n3", At: at.Add(-time.Minute)}
			if !strings.Contains(err.Error(), "It conflicts with row (id=9), written by n3 at ") {
				t.Errorf("%s: the other row is not named: %v", c.name, err)
			}
		}
		if !strings.Contains(err.Error(), "rejects row (id="+id+"), written by n1 at ") {
			t.Errorf("%s: the row is not named: %v", c.name, err)
		}
		if diff := cmp.Diff(want, report.Conflicts.Rows); diff != "" {
			t.Errorf("%s: conflicts (-want +got):\n%s", c.name, diff)
		}
		if got := l.Text("n3", table(i, `select string_agg(id::text, ' ' order by id) from $t where id between 100 and 101`)); got != "100" {
			t.Errorf("%s: committed on the laggard: %s, want what came before the transaction", c.name, got)
		}
		l.Exec("n3", table(i, `alter table $t drop constraint if exists $t_x; drop index if exists $t_x`))
		l.plant("n3", "n3", at, table(i, `delete from $t where id = 9`))
	}
	if after, _ := l.heal(); after.Applied != 1 {
		t.Errorf("applied %d transactions after the last", after.Applied)
	}
	for i := range cases {
		l.same(table(i, "$t"))
	}
}

// TestUncheckedConstraints has rows that no application could have written. Replication
// checks neither foreign keys nor deferrable constraints, so only the comparison shows
// that all nodes have the same rows.
func TestUncheckedConstraints(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{
		`create table parent (id int primary key); create table child (id int primary key, p int not null references parent)`,
		`create table late (id int primary key, code text unique deferrable initially deferred)`,
	}, `insert into parent values (1), (2); insert into child values (2, 2)`)
	l.Exec("n1", `insert into child values (1, 1)`)
	l.Exec("n1", `begin; delete from child where id = 2; delete from parent where id = 2; insert into late values (1, 'a'); commit`)
	l.CaughtUp("n1", "n2")
	l.Exec("n3", `delete from parent where id = 1; insert into child values (3, 2); insert into late values (9, 'a')`)
	l.lose()
	report, verified := l.heal()
	t.Logf("%+v\n%+v", report, verified)
	l.same("parent", "child", "late")
	for _, n := range l.survivors() {
		if got := l.Text(n, `select (select count(*) from parent) || ' ' || (select string_agg(child::text, ' ' order by id) from child) ||
			' ' || (select string_agg(late::text, ' ' order by id) from late)`); got != "0 (1,1) (3,2) (1,a) (9,a)" {
			t.Errorf("%s has %s", n, got)
		}
	}
	if report.Conflicts.Total() != 0 || verified.Differing != 0 {
		t.Errorf("conflicts %+v, differing %d", report.Conflicts, verified.Differing)
	}
}

// TestRepairThatAConstraintRefuses: the source has since changed the gap's row to a value
// that another row of the laggard has.
func TestRepairThatAConstraintRefuses(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, code text)`})
	l.Exec("n3", `alter table t add constraint t_code exclude using btree (code with =)`)
	l.Exec("n1", `insert into t values (1, 'gap')`)
	l.CaughtUp("n1", "n2")
	l.Exec("n2", `update t set code = 'taken' where id = 1`)
	l.CaughtUp("n2", "n3")
	l.lose()
	l.plant("n3", "n3", time.Now().Add(-time.Minute), `insert into t values (2, 'taken')`)
	_, touched, err := l.replay()
	l.Must(err)
	report, err := l.verify(touched)
	wantDiverged(t, err, "public.t(id=1)")
	if !strings.Contains(err.Error(), "It conflicts with row (id=2), written by n3 at ") {
		t.Errorf("the other row is not named: %v", err)
	}
	if n := len(report.Conflicts.Rows); n != 1 {
		t.Fatalf("conflicts: %+v", report.Conflicts)
	}
	c := report.Conflicts.Rows[0]
	if c.Constraint != "t_code" || c.OtherKey["id"] != "2" || c.Key["id"] != "1" || c.Node != "n3" ||
		c.Remote.Node != "n2" || c.Local.Node != "n3" || c.Action != topology.ActionStopped {
		t.Errorf("conflict: %+v", c)
	}
}
