package replay

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

const (
	migratedTable = `create table $t (id int primary key, a text not null default '', b text); create table $t_x (like $t including all)`
	swapColumns   = `alter table $t rename a to c; alter table $t rename b to a; alter table $t rename c to b`
	swapTables    = `alter table $t rename to tmp; alter table $t_x rename to $t; alter table tmp rename to $t_x`
	addAgain      = `alter table $t drop b; alter table $t add b text`
	createAgain   = `drop table $t; create table $t (like $t_x including all)`
	firstRows     = `insert into $t values (1, 'a', 'x'), (9, 'a', 'b'); update $t set b = 'b'; delete from $t where id = 9`
)

func forTable(i int, sql string) string { return strings.ReplaceAll(sql, "$t", fmt.Sprint("t", i)) }

func newMigrationLab(t *testing.T, tables int) *lab {
	t.Helper()
	schema := []string{`create schema other`}
	for i := range tables {
		schema = append(schema, forTable(i, migratedTable))
	}
	return newLab(t, schema)
}

// migrate runs SQL on nodes, once n2 has all of n1.
func (l *lab) migrate(sql string, nodes ...string) {
	l.Helper()
	l.CaughtUp("n1", "n2")
	for _, n := range nodes {
		l.Exec(n, sql)
	}
	l.listTables()
}

func (l *lab) wantRows(name, table, want string) {
	l.Helper()
	if got := l.Text("n3", `select coalesce(string_agg(t::text, ' ' order by t::text), '') from `+table+` t`); got != want {
		l.Errorf("%s: n3 has %q, want %q", name, got, want)
	}
}

// Every node has had a migration in the middle of the gap. The replay alone gives the right rows.
func TestReplayFollowsMigrations(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const second = `insert into $t values (2, 'c', 'd')`
	cases := []struct{ name, ddl, after, table, want string }{
		{"dropped table", `drop table $t`, ``, "$t_x", ""},
		{"table created again", createAgain, ``, "$t", ""},
		{"renamed table", `alter table $t rename to $t_n`, `update $t_n set a = 'c'`, "$t_n", "(1,c,b)"},
		{"other schema", `alter table $t set schema other`, ``, "other.$t", "(1,a,b)"},
		{"swapped tables", swapTables, second, "$t_x", "(1,a,b)"},
		{"rotated table", `alter table $t rename to $t_n; create table $t (like $t_x including all)`, ``, "$t_n", "(1,a,b)"},
		{"renamed key", `alter table $t rename id to k`, `update $t set k = 3`, "$t", "(3,a,b)"},
		{"swapped columns", swapColumns, second, "$t", "(1,a,b) (2,c,d)"},
		{"dropped column", `alter table $t drop a`, `insert into $t values (2, 'd')`, "$t", "(1,b) (2,d)"},
		{"last column added again", addAgain, second, "$t", "(1,a,) (2,c,d)"},
		{"added again in a subtransaction", `begin; savepoint s; ` + addAgain + `; commit`, second, "$t", "(1,a,) (2,c,d)"},
		{"middle column added again", `alter table $t drop a, add a text`, second, "$t", "(1,b,) (2,c,d)"},
		{"renamed into a dropped name", `alter table $t drop a; alter table $t rename b to a`, `insert into $t values (2, 'd')`, "$t", "(1,b) (2,d)"},
		{
			"another publication has a column list", `alter table $t rename b to c; alter table $t add b text; alter table $t rename a to d;
			create publication capture for table $t (id, b) with (publish = 'insert')`, ``, "$t", "(1,a,b,)",
		},
		{"name passed to a new column", `alter table $t rename b to c; alter table $t add b text`, ``, "$t", "(1,a,b,)"},
	}
	l := newMigrationLab(t, len(cases))
	var before, ddl, after string
	for i, c := range cases {
		before, ddl, after = before+forTable(i, firstRows+";"), ddl+forTable(i, c.ddl+";"), after+forTable(i, c.after+";")
	}
	l.Exec("n1", before)
	l.migrate(ddl, "n1", "n2", "n3")
	l.Exec("n1", after)
	l.lose()
	for range 2 { // the second attempt only collects the keys
		report, touched, err := l.replay()
		l.Must(err)
		for i, c := range cases {
			l.wantRows(c.name, forTable(i, c.table), c.want)
		}
		for _, table := range report.Tables {
			if dropped := table.Table == "public.t0" || table.Table == "public.t1"; dropped != (table.LeftOut == 5) {
				t.Errorf("%d changes of %s are left out", table.LeftOut, table.Table)
			}
		}
		verified, err := l.verify(touched)
		l.Must(err)
		for _, name := range []string{"t1", "t5"} {
			if tab := touched.Tables[topology.TableName{Schema: "public", Name: name}]; verified.Differing != 0 || tab == nil || !tab.Sweep {
				t.Errorf("rows differ, or %s, which has taken the place of another table, is not compared: %+v", name, verified)
			}
		}
	}
}

// One survivor has had a migration. The replay stops at the table, and goes on when the other has too.
func TestReplayWaitsForMigrations(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	cases := []struct{ first, ddl, code, table, want string }{
		{"n2", `alter table $t rename to $t_n`, MigrationUnfinished, "$t_n", "(1,a,b)"},
		{"n2", `alter table $t rename a to c`, MigrationUnfinished, "$t", "(1,a,b)"},
		{"n2", `drop table $t`, MigrationUnfinished, "$t_x", ""},
		{"n2", createAgain, MigrationUnfinished, "$t", ""},
		{"n2", addAgain, MigrationUnfinished, "$t", "(1,a,)"},
		{"n2", swapColumns, MigrationUnfinished, "$t", "(1,a,b)"},
		{"n2", swapTables, MigrationUnfinished, "$t_x", "(1,a,b)"},
		{"n3", swapColumns, MigrationUnfinished, "$t", "(1,a,b)"},
		{"n3", swapTables, MigrationUnfinished, "$t_x", "(1,a,b)"},
		{"n3", `alter table $t rename a to c`, "column_missing", "$t", "(1,a,b)"},
		{"n3", `alter table $t rename to $t_n`, "table_missing", "$t_n", "(1,a,b)"},
	}
	early, kept := len(cases), len(cases)+1
	l := newMigrationLab(t, kept+1)
	l.Exec("n3", forTable(early, swapColumns)) // before the change, which leaves no evidence
	for i := range kept + 1 {
		l.Exec("n1", forTable(i, firstRows))
	}
	l.migrate(forTable(early, swapColumns)+forTable(kept, `; alter table $t drop a`), "n2")
	l.lose()
	for i, c := range cases {
		l.Exec(c.first, forTable(i, c.ddl))
	}
	stops := func(i int, code string) {
		t.Helper()
		l.listTables()
		_, _, err := l.replay()
		wantFault(t, err, topology.Permanent, code)
		if !strings.Contains(err.Error(), forTable(i, "public.$t:")) {
			t.Fatalf("it does not stop at table %d: %v", i, err)
		}
	}
	for i, c := range cases {
		stops(i, c.code)
		l.Exec(map[string]string{"n2": "n3", "n3": "n2"}[c.first], forTable(i, c.ddl))
	}
	stops(early, MigrationUnfinished)
	gap := l.gap()
	gap.Migrated = true
	_, _, err := l.replayGap("n3", gap)
	l.Must(err)
	for i, c := range cases {
		l.wantRows(c.ddl+" first on "+c.first, forTable(i, c.table), c.want)
	}
	l.wantRows("confirmed", forTable(early, "$t"), "(1,a,b)")
	l.wantRows("dropped only on the source", forTable(kept, "$t"), "(1,a,b)")
}

func TestReplayOfTemporalKeys(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabWith(t, localpg.Options{Links: true, Major: 18, Schema: []string{
		`create extension btree_gist; create table t (id int, valid int4range, v varchar(5), primary key (id, valid without overlaps))`,
	}}, nil)
	l.Exec("n3", hidden+`insert into t values (3, '[1,5)', 'older'); commit; select pg_replication_origin_session_reset(); reset session_replication_role`)
	l.Exec("n1", `insert into t values (1, '[1,9)', 'a'), (2, '[1,5)', 'a'), (2, '[5,9)', 'a'), (3, '[1,5)', 'a')`)
	l.Exec("n1", `update t set valid = '[1,4)' where id = 1; insert into t values (1, '[4,9)', 'b')`)
	l.Exec("n1", `delete from t where valid = '[5,9)'; update t set v = 'c' where id = 2`)
	l.lose()
	l.Exec("n2", `update t set v = 'n2' where valid = '[4,9)'; update t set id = 4 where id = 2`)
	l.CaughtUp("n2", "n3")
	l.heal()
	l.wantRows("healed", "t", `(1,"[1,4)",a) (1,"[4,9)",n2) (3,"[1,5)",a) (4,"[1,5)",c)`)
}
