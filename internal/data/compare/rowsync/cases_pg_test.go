package rowsync

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

func wantBrief(t *testing.T, r Report, want ...string) {
	t.Helper()
	if diff := cmp.Diff(append([]string{}, want...), brief(r)); diff != "" {
		t.Errorf("differences (-want +got):\n%s\n%+v", diff, r.Tables)
	}
}

// TestCopiesThatXORHides has a table without a key, with two copies of one row on one node and two
// of another row on the other.
func TestCopiesThatXORHides(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (v text); insert into t values ('same')`)
	p.exec("n1", `insert into t values ('a'), ('a')`)
	p.exec("n2", `insert into t values ('b'), ('b')`)
	wantBrief(t, p.compare(Options{}, table("t")),
		"public.t (a) n1:2 n2:0 differs", "public.t (b) n1:0 n2:2 differs")
}

// TestSwappedValues has pairs of rows that exchange values, some of them in one bucket: each column
// has the same values altogether, but the rows differ.
func TestSwappedValues(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPair(t)
	var tables []Spec
	for i := range 64 {
		name := fmt.Sprintf("t%d", i)
		tables = append(tables, table(name))
		p.both(fmt.Sprintf("create table %s (id int primary key, v int%s)", name, []string{"", " not null"}[i%2]))
		p.exec("n1", fmt.Sprintf("insert into %s values (%d, 1), (1000, 2)", name, i))
		p.exec("n2", fmt.Sprintf("insert into %s values (%d, 2), (1000, 1)", name, i))
	}
	for _, got := range p.compare(Options{}, tables...).Tables {
		if got.Differing != 2 {
			t.Errorf("%s: %d rows differ, want 2", got.Table, got.Differing)
		}
	}
}

// TestEqualValuesOfOtherText has values that compare as equal but have different texts: a
// subscriber would store the text.
func TestEqualValuesOfOtherText(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPair(t)
	p.both(`create collation loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false)`)
	var tables []Spec
	for i, v := range []struct{ typ, n1, n2 string }{
		{"numeric", "1.0", "1.00"},
		{"numeric", "100.00", "-100.00"},
		{"numeric", "NaN", "Infinity"},
		{"bigint", "-1", "4294967295"},
		{"bigint", "1", "4294967296"},
		{"timestamptz", "2026-03-01 12:00:00+00", "2026-03-01 10:48:25.032705+00"},
		{"timestamp", "2026-03-01 12:00:00", "2026-03-01 10:48:25.032705"},
		{"time", "00:00:00.000001", "01:11:34.967296"},
		{"float8", "0", "-0"},
		{"float4", "0", "-0"},
		{"interval", "1 day", "24 hours"},
		{"jsonb", `{"a": 1.0}`, `{"a": 1.00}`},
		{"json", `{"a":1}`, `{"a": 1}`},
		{"bpchar", "a", "a "},
		{"text collate loose", "a", "A"},
		{"varchar(9) collate loose", "a", "A"},
		{"timetz", "12:00+00", "13:00+01"},
		{"numeric[]", "{1.0}", "{1.00}"},
		{"varbit", "1", "10"},
		{"inet", "10.0.0.1", "10.0.0.1/8"},
		{"cidr", "10.0.0.0/8", "10.0.0.0/9"},
		{"numrange", "[1.0,2)", "[1.00,2)"},
	} {
		for _, null := range []string{"null", "not null"} {
			name := fmt.Sprintf("t%d%s", i, null[:3])
			tables = append(tables, table(name))
			p.both(fmt.Sprintf("create table %s (id int primary key, v %s %s)", name, v.typ, null))
			p.exec("n1", fmt.Sprintf("insert into %s values (2, '%s')", name, v.n1))
			p.exec("n2", fmt.Sprintf("insert into %s values (2, '%s')", name, v.n2))
		}
		p.both(fmt.Sprintf("insert into t%dnul values (1, null)", i))
	}
	for _, exact := range []bool{false, true} {
		r := p.compare(Options{Exact: exact}, tables...)
		for i, got := range r.Tables {
			if got.Differing != 1 {
				t.Errorf("table %d, exact %v: %d rows differ, want 1", i, exact, got.Differing)
			}
		}
	}
}

// TestNullIsNoValue has NULL on one node, and on the other the value whose hash stands for it.
func TestNullIsNoValue(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	var tables []Spec
	for i, v := range []struct{ typ, value string }{
		{"smallint", "0"},
		{"int", "0"},
		{"bigint", "0"},
		{"bigint", "1"},
		{"oid", "0"},
		{"bool", "false"},
		{"text", ""},
		{"varchar(9)", ""},
		{"bpchar", ""},
		{"bytea", ""},
		{"uuid", "00000000-0000-0000-0000-000000000000"},
		{"inet", "0.0.0.0"},
		{"date", "2000-01-01"},
		{"timestamptz", "2000-01-01 00:00:00+00"},
		{"numeric", "0"},
		{"jsonb", "null"},
		{"int[]", "{}"},
	} {
		name := fmt.Sprintf("t%d", i)
		tables = append(tables, table(name))
		p.both(fmt.Sprintf("create table %s (id int primary key, v %s)", name, v.typ))
		p.exec("n1", fmt.Sprintf("insert into %s values (1, NULL)", name))
		p.exec("n2", fmt.Sprintf("insert into %s values (1, '%s')", name, v.value))
	}
	for i, got := range p.compare(Options{}, tables...).Tables {
		if got.Differing != 1 {
			t.Errorf("table %d: %d rows differ, want 1", i, got.Differing)
		}
	}
}

// TestValuesInOtherColumns has rows with the same numbers in other columns, and NULL in another one.
func TestValuesInOtherColumns(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	var tables []Spec
	for i, v := range []struct{ typ, n1, n2 string }{
		{"bigint not null", "5, 6, 7", "6, 5, 7"},
		{"bigint not null", "5, 6, 7", "5, 7, 6"},
		{"bigint not null", "5, 6, 7", "4, 7, 7"},
		{"bigint", "NULL, 1, 0", "1, NULL, 0"},
		{"bigint", "1, 1, NULL", "0, 0, NULL"},
		{"int", "NULL, 0, 0", "0, NULL, 0"},
		{"text", "'', NULL, 'a'", "NULL, '', 'a'"},
		{"numeric", "NULL, 1, 2", "1, NULL, 2"},
	} {
		name := fmt.Sprintf("t%d", i)
		tables = append(tables, table(name))
		p.both(fmt.Sprintf("create table %s (id bigint primary key, a %[2]s, b %[2]s, c %[2]s)", name, v.typ))
		p.exec("n1", fmt.Sprintf("insert into %s values (1, %s)", name, v.n1))
		p.exec("n2", fmt.Sprintf("insert into %s values (1, %s)", name, v.n2))
	}
	for i, got := range p.compare(Options{}, tables...).Tables {
		if got.Differing != 1 {
			t.Errorf("table %d: %d rows differ, want 1", i, got.Differing)
		}
	}
}

// TestLopsided has statistics according to which the node with a few rows has the most.
func TestLopsided(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v int)`)
	p.exec("n1", `insert into t select i, 0 from generate_series(1, 4000) i; analyze t; delete from t where id > 3`)
	p.exec("n2", `alter table t set (autovacuum_enabled = off); insert into t select i, 0 from generate_series(1, 4000) i`)
	r := p.compare(Options{BlockRows: 100, MaxDifferences: 100_000}, table("t"))
	got := r.Tables[0]
	if got.Differing != 3997 || got.Rows["n1"] != 3 || got.Rows["n2"] != 4000 || got.Method != Buckets {
		t.Errorf("%+v", got)
	}
}

// TestMuchDiffers has more rows in differing buckets than are listed at once.
func TestMuchDiffers(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v int); insert into t select i, 0 from generate_series(1, 200000) i; analyze t`)
	p.exec("n2", `update t set v = 1 where id % 100 = 0`)
	r := p.compare(Options{MaxDifferences: 5000}, table("t"))
	if r.Differing != 2000 || r.Tables[0].Rows["n2"] != 200_000 || r.Tables[0].Blocks <= wideBuckets {
		t.Errorf("%d differ, want 2000: %+v", r.Differing, r.Tables)
	}
}

// TestCap: the search stops after enough differences, and the report says so. A repair does not
// stop.
func TestCap(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v int); create table loose (v int);
		insert into t select i, 0 from generate_series(1, 5000) i`)
	p.exec("n2", `update t set v = 1; insert into loose select generate_series(1, 5000)`)
	r := p.compare(Options{BlockRows: 50, MaxDifferences: 20}, table("t"), table("loose"))
	for _, got := range r.Tables {
		if got.Differing < 20 || got.Listed != 20 || !got.Partial() || (got.Method == Buckets && (got.Unexplored == 0 || got.Differing == 5000)) {
			t.Errorf("%+v", got)
		}
	}
	if !r.Partial || r.Result != Differ || len(r.Differences) != 40 {
		t.Errorf("partial %v, %s, %d listed", r.Partial, r.Result, len(r.Differences))
	}
	r = p.compare(Options{BlockRows: 50, MaxDifferences: 20, Repair: true}, table("t"))
	got := r.Tables[0]
	if got.Repaired != 5000 || got.Unexplored != 0 || got.Listed != 20 || r.Result != Equal || !r.Partial {
		t.Errorf("after a repair: %s %+v", r.Result, got)
	}
	r = p.compare(Options{}, table("t"))
	if r.Result != Equal {
		t.Errorf("behind the repair: %s", r.Result)
	}
}

// TestRepairOfMany has rows of many writes on both nodes, some of them large, and one that a
// constraint refuses. The others are repaired, with the commit timestamps of the writes that won,
// and that one is reported.
func TestRepairOfMany(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v int, w text); insert into t select i, 0, '' from generate_series(1, 3000) i`)
	p.exec("n1", `do $$ begin for i in 1..300 loop update t set v = i where id = i; commit; end loop; end $$`)
	p.exec("n1", `delete from t where id between 301 and 400; update t set v = 7, w = repeat('x', 100000) where id between 401 and 500`)
	p.exec("n2", `update t set v = -1 where id between 501 and 900; insert into t select i, i, 'new' from generate_series(5001, 6000) i`)
	p.exec("n2", `alter table t add constraint odd check (v <> 150)`)
	r := p.compare(Options{Repair: true, MaxDifferences: 5000}, table("t"))
	if got := r.Tables[0]; got.Differing != 1900 || got.Repaired != 1899 || r.Result != Differ {
		t.Errorf("%s %+v", r.Result, got)
	}
	for _, d := range r.Differences {
		if d.State != "repaired" && (d.Key[0] != "150" || !strings.Contains(d.Problem, "odd")) {
			t.Errorf("%+v", d)
		}
	}
	p.exec("n2", `alter table t drop constraint odd`)
	if r := p.compare(Options{Repair: true}, table("t")); r.Tables[0].Repaired != 1 || r.Result != Equal {
		t.Errorf("behind that: %s %+v", r.Result, r.Tables[0])
	}
	all := `select id, v, md5(w), pg_xact_commit_timestamp(xmin)::text from t where id <= 300 or id between 401 and 900 or id > 5000 order by id`
	if diff := cmp.Diff(p.lines("n1", all), p.lines("n2", all)); diff != "" {
		t.Errorf("n1 (-) and n2 (+):\n%s", diff)
	}
}

// TestHotRows has rows that change with every barrier: they are unsettled.
func TestHotRows(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v int); create table loose (v int);
		insert into t select i, 0 from generate_series(1, 100) i`)
	p.exec("n2", `update t set v = -1 where id = 3`)
	n := 0
	hot := func(context.Context) error {
		n++
		p.exec("n1", fmt.Sprintf(`update t set v = %d where id = 7; delete from loose; insert into loose values (1)`, n))
		return nil
	}
	p.exec("n1", `update t set v = 1 where id = 7; insert into loose values (1)`)
	r := p.compare(Options{Barrier: hot, Rounds: 4}, table("t"), table("loose"))
	wantBrief(t, r, "public.loose (1) n1:1 n2:0 unsettled", "public.t [3] n1:1 n2:1 differs", "public.t [7] n1:1 n2:1 unsettled")
	if r.Unsettled != 2 || r.Differing != 1 || r.Result != Differ {
		t.Errorf("%s: %+v", r.Result, r.Tables)
	}
	p.exec("n2", `update t set v = 0 where id = 3`)
	p.exec("n1", `update t set v = 0 where id = 3`)
	r = p.compare(Options{Barrier: hot, Rounds: 2}, table("t"))
	if r.Result != Incomplete {
		t.Errorf("with nothing but an unsettled row: %s", r.Result)
	}
}

// TestOnTheWay has differences that are gone after the barrier.
func TestOnTheWay(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key); create table loose (v int)`)
	p.exec("n1", `insert into t values (1); insert into loose values (1), (1)`)
	arrive := afterReading(func() {
		p.exec("n2", `insert into t values (1) on conflict do nothing; delete from loose; insert into loose values (1), (1)`)
	})
	if r := p.compare(Options{Barrier: arrive}, table("t"), table("loose")); r.Result != Equal {
		t.Errorf("%s: %+v", r.Result, r.Differences)
	}
}

// TestEqualForNow has rows that are equal only until an older TRUNCATE arrives.
func TestEqualForNow(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key); insert into t values (1)`)
	truncated := func(context.Context) error { p.exec("n2", `truncate t`); return nil }
	if r := p.compare(Options{Barrier: truncated}, table("t")); r.Result != Differ {
		t.Errorf("%s: %+v", r.Result, r.Tables)
	}
}

// TestPartOfTheTable compares the columns and rows that are replicated.
func TestPartOfTheTable(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key, v int, w int); insert into t select i, 0, 0 from generate_series(1, 100) i`)
	p.exec("n2", `update t set w = 1; update t set v = 1 where id in (10, 90)`)
	s := table("t")
	s.Columns, s.Filters = []string{"id", "v"}, []string{"(id > 50) OR (id < 5)", "(id % 2 = 0)"}
	wantBrief(t, p.compare(Options{BlockRows: 8}, s), "public.t [90] n1:1 n2:1 differs")
}

// TestOwnTypes has keys of types whose operators are not in pg_catalog, alone and with others.
func TestOwnTypes(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create domain "my int" as int check (value > 0);
		create type pt as (x int, y text);
		create table d (id "my int" primary key, v int);
		create table c (id pt primary key, v int);
		insert into d select i, 0 from generate_series(1, 300) i;
		insert into c select (i % 7, 'y' || i)::pt, 0 from generate_series(1, 300) i`)
	p.exec("n2", `update d set v = 1 where id = 17; delete from c where (id).y = 'y18'`)
	wantBrief(t, p.compare(Options{BlockRows: 16}, table("d"), table("c")),
		"public.c [(4,y18)] n1:1 n2:0 differs", "public.d [17] n1:1 n2:1 differs")
}

// TestSameKeyInOtherWords has equal keys with different texts.
func TestSameKeyInOtherWords(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id numeric primary key, v int)`)
	p.exec("n1", `insert into t select i, 0 from generate_series(1, 100) i`)
	p.exec("n2", `insert into t select i::numeric(10, 2), 0 from generate_series(1, 100) i`)
	r := p.compare(Options{BlockRows: 16}, table("t"))
	if r.Result != Differ {
		t.Errorf("%s: 1 and 1.00 are not the same row", r.Result)
	}
	r = p.compare(Options{BlockRows: 16, Repair: true}, table("t"))
	if r.Result != Equal || p.compare(Options{}, table("t")).Result != Equal {
		t.Errorf("after a repair: %s %+v", r.Result, r.Tables)
	}
}

// TestTrouble has tables that cannot be compared, and one that can.
func TestTrouble(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table good (id int primary key); create table slow (id int primary key);
		create table bad (id int primary key, v int)`)
	p.exec("n1", `create table alone (id int primary key)`)
	p.both(`insert into slow values (1); insert into bad values (1, 1)`)
	slow := table("slow")
	slow.Filters = []string{"pg_catalog.pg_sleep(600) IS NOT NULL"}
	bad := table("bad")
	bad.Filters = []string{"v / 0 > 1"}
	one := table("good")
	one.Nodes = []string{"n1"}
	r, err := Scan(t.Context(), p.nodes(), []Spec{table("alone"), bad, slow, one, table("good")}, Options{
		BlockTimeout: 2 * time.Second, Barrier: func(context.Context) error { return nil },
	})
	if err != nil || r.Result != Incomplete {
		t.Fatalf("%s, %v", r.Result, err)
	}
	for i, want := range []string{"n2: the table does not exist on this node", "division by zero", "a block of rows took longer than 2s", "the table is on only one of the compared nodes", ""} {
		if got := r.Tables[i].Problem; !strings.Contains(got, want) || (want == "") != (got == "") {
			t.Errorf("%s: problem %q, want %q", r.Tables[i].Table, got, want)
		}
		if r.Tables[i].Migrated {
			t.Errorf("the problem of %s is taken for that of a migration", r.Tables[i].Table)
		}
	}
	if _, err := Scan(t.Context(), p.nodes()[:1], nil, Options{}); err == nil {
		t.Error("one node alone is compared")
	}
}

func TestMigrationDuringAComparisonIsToldFromLastingTrouble(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	for name, ddl := range map[string]string{
		"dropped": "drop table %s", "renamed": "alter table %s rename to other", "narrowed": "alter table %s drop v",
	} {
		p.both("create table " + name + " (id int primary key, v int); insert into " + name + " values (1, 1)")
		migrate := sync.OnceFunc(func() { p.exec("n2", fmt.Sprintf(ddl, name)) })
		r, err := Scan(t.Context(), p.nodes(), []Spec{table(name)}, Options{Barrier: func(context.Context) error {
			migrate()
			return nil
		}})
		if err != nil || r.Result != Incomplete || !r.Tables[0].Migrated {
			t.Errorf("%s: %s %+v, %v", name, r.Result, r.Tables, err)
		}
	}
}

// TestGuardAndBarrier: their errors end the comparison, and the report has what was found before.
func TestGuardAndBarrier(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table t (id int primary key)`)
	p.exec("n1", `insert into t values (1)`)
	no := topology.Faultf(topology.Conflict, "recovery_running", "no")
	refuse := func(context.Context) error { return no }
	fine := func(context.Context) error { return nil }
	for name, o := range map[string]Options{
		"guard":   {Barrier: fine, Guard: refuse, Repair: true},
		"barrier": {Barrier: refuse},
	} {
		r, err := Scan(t.Context(), p.nodes(), []Spec{table("t")}, o)
		if !errors.Is(err, no) || r.Result != Incomplete || len(r.Tables) != 1 {
			t.Errorf("%s: %v, %s", name, err, r.Result)
		}
	}
	if got := p.lines("n2", `select count(*) from t`); got[0][0] != "0" {
		t.Error("repaired although the guard refused")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Scan(ctx, p.nodes(), []Spec{table("t")}, Options{Barrier: fine}); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}

// TestOtherEncoding has a server with another encoding, in which the same text has other bytes.
func TestOtherEncoding(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.exec("n2", `create database latin template template0 encoding 'LATIN1' locale 'C'`)
	nodes := p.nodes()
	nodes[1] = node("n2", shared.Server(t, "n2", localpg.ServerOptions{}).DSNFor("latin"))
	for _, n := range nodes {
		conn, err := n.Connect(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context()) //nolint:errcheck // the database goes with the test
		statements := []string{
			`set client_encoding = 'UTF8'`,
			`create table t (id text primary key, v text); insert into t select 'é' || i, 'ü' from generate_series(1, 100) i`,
		}
		if n.Name == "n2" {
			statements = append(statements, `update t set v = 'u' where id = 'é7'`)
		}
		for _, sql := range statements {
			if err := conn.Exec(t.Context(), sql).Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	r, err := Scan(t.Context(), nodes, []Spec{table("t")}, Options{Barrier: func(context.Context) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	wantBrief(t, r, "public.t [é7] n1:1 n2:1 differs")
}

// TestPurgedRowsStayAway has a table of which DELETE is not replicated, so that n2 could be purged.
func TestPurgedRowsStayAway(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.both(`create table log (id int primary key, v text); insert into log values (1, 'old'), (2, 'new')`)
	p.exec("n2", `delete from log where id = 1`)
	spec := table("log")
	spec.Omits = []string{"DELETE", "TRUNCATE"}
	repair := Options{Repair: true, Purposeful: true}
	if r := p.compare(repair, spec); r.Result != Equal || len(r.Tables[0].Notes) != 1 {
		t.Errorf("result %s, notes %q, want a table that is left alone", r.Result, r.Tables[0].Notes)
	}
	if left := p.lines("n2", `select id from log`); len(left) != 1 {
		t.Errorf("n2 has %v, want only the new row", left)
	}
	repair.Purposeful = false // somebody asks for it
	if r := p.compare(repair, spec); r.Repaired != 1 {
		t.Errorf("%d rows repaired, want 1", r.Repaired)
	}
}
