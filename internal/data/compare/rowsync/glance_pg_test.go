package rowsync

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestManyTables: tables that are compared together give the same report as each alone, and what is read from the
// catalogs grows with their number, and no faster.
func TestManyTables(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const many = 500
	servers := map[string]*localpg.Server{}
	p := &pair{T: t, dsn: map[string]string{}}
	for _, n := range []string{"n1", "n2"} {
		servers[n] = pgtest.Server(t, localpg.ServerOptions{Name: n, Conf: pgtest.Explained()})
		p.dsn[n] = servers[n].DSN()
	}
	for _, s := range servers {
		for _, sql := range []string{
			fmt.Sprintf(`do $$ begin for i in 1..%d loop execute format('create table t%%s (id int primary key, v text)', i);
				execute format('insert into t%%s select g, g from generate_series(1, %%s) g', i, i %% 7); end loop; end $$`, many),
			`create table copies (v text)`, `insert into copies values ('a'), ('a')`,
			`create table parted (id int primary key, v text) partition by range (id)`,
			`create table part partition of parted for values from (0) to (10)`, `insert into parted values (1, 'x')`,
		} {
			if _, err := s.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, sql := range []string{
		`update t8 set v = 'other'`, `insert into t7 values (1, 'x')`, `delete from copies where ctid = '(0,1)'`,
		`update parted set v = 'y'`, `drop table t9`, `alter table t10 drop v`,
	} {
		if _, err := servers["n2"].Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	tables := []Spec{table("copies"), table("parted"), table("none")}
	for i := range many {
		tables = append(tables, table(fmt.Sprintf("t%d", i+1)))
	}
	r, err := Scan(t.Context(), p.nodes(), tables, Options{Barrier: func(context.Context) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	wantBrief(t, r, "public.copies (a) n1:2 n2:1 differs", "public.parted [1] n1:1 n2:1 differs",
		"public.t7 [1] n1:0 n2:1 differs", "public.t8 [1] n1:1 n2:1 differs")
	got := map[string]string{}
	for _, tab := range r.Tables {
		if tab.Problem != "" || len(tab.Notes) > 0 {
			got[tab.Table] = fmt.Sprint(tab.Problem, tab.Notes)
		}
		if i := slices.IndexFunc(tables, func(s Spec) bool { return s.Name.String() == tab.Table }); i > 12 {
			if want := int64((i - 2) % 7); tab.Rows["n1"] != want || tab.Rows["n2"] != want || tab.Blocks != 1 {
				t.Errorf("%+v, want %d rows", tab, want)
			}
		}
	}
	if diff := cmp.Diff(map[string]string{
		"public.none":   "n1: the table does not exist on this node[]",
		"public.t9":     "n2: the table does not exist on this node[]",
		"public.t10":    "[not compared, because not on all nodes: column v]",
		"public.copies": "[no key that all nodes share: compared by counting identical rows]",
	}, got); diff != "" {
		t.Error(diff)
	}
	for n, s := range servers {
		if rows, statement := pgtest.Busiest(t, s); rows > 100*many {
			t.Errorf("with %d tables, a step of this plan reads %.0f rows on %s: %s", many, rows, n, statement)
		}
	}
}
