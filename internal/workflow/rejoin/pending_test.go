package rejoin

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/data/compare/rowsync"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// Only the rows that the marks name are compared when a node is back, whatever the size of the table. If
// one of the marks means all rows, it is all.
func TestOnlyOwedRowsAreCompared(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	l.Exec("n1", `insert into t select i, 'old' from generate_series(1, 1000) i`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n3"))
	l.Silently("n1", `update t set v = 'new' where id in (1, 2, 3)`)
	compared := func(want int64) {
		t.Helper()
		r := newRun(ctx, l)
		res, err := r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n3", Survivors: []string{"n1", "n2"}}, planner.Step{})
		l.Must(err)
		if got := res.Figures[executor.FigureCompared]; got != want {
			t.Errorf("%s: want %d rows", res.Evidence, want)
		}
		l.Must(r.Close(ctx))
		l.NothingOwed(ctx, t)
	}
	equal := func(want string) {
		t.Helper()
		for _, n := range l.Mesh.Names() {
			got, err := localpg.Value[string](ctx, l.Mesh.Node(n), `select string_agg(id::text, ' ' order by id) from t where v = 'new'`)
			l.Must(err)
			if n != "n1" && got != want {
				t.Errorf("%s has %q, want %q", n, got, want)
			}
		}
	}
	l.Must(l.Engine.OweRows(ctx, "n1", "n3", "n3", workflowtest.Rows("1", "5")))
	l.Must(l.Engine.OweRows(ctx, "n1", "n3", "n3", workflowtest.Rows("1", "5")))
	l.Must(l.Engine.OweRows(ctx, "n2", "n3", "n3", workflowtest.Rows("2", "5", "2000")))
	compared(4)
	equal("1 2")
	l.Must(l.Engine.OweRows(ctx, "n1", "n3", "n3", workflowtest.Rows("1")))
	l.Must(l.Engine.Owe(ctx, "n1", "n3", "n2"))
	compared(1000)
	equal("1 2 3")
}

// Too many rows for marks are a whole table, and too many tables are all.
func TestTooManyOwedRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := workflowtest.New(ctx, t)
	marks := func() []topology.Owed { return l.Engine.Observe(ctx, "n1").OwedTo("n3") }
	many := workflowtest.Rows()
	for i := range 3000 {
		many.Keys = append(many.Keys, []string{fmt.Sprintf("%x", uint64(i)*0x9e3779b97f4a7c15)})
	}
	l.Must(l.Engine.OweRows(ctx, "n1", "n3", "n2", many))
	l.Must(l.Engine.OweRows(ctx, "n1", "n3", "n2", workflowtest.Rows("1")))
	if got := marks(); len(got) != 1 {
		t.Fatalf("%d marks, want one for the table", len(got))
	}
	if rows, known := mark.RowsOf(marks()[0]); !known || rows.Keys != nil {
		t.Errorf("%+v, want the table", rows)
	}
	for i := 0; !slices.ContainsFunc(marks(), func(o topology.Owed) bool { return o.Rows == "" }); i++ {
		if i > 200 {
			t.Fatal("200 tables have a mark each")
		}
		l.Must(l.Engine.OweRows(ctx, "n1", "n3", "n2", mark.Rows{Table: topology.TableName{Schema: "public", Name: fmt.Sprint("t", i)}}))
	}
}

// What marks ask for together: rows of a table, the whole table, or all tables if one is not known.
func TestOwedTogether(t *testing.T) {
	t.Parallel()
	table := func(name string) topology.TableName { return topology.TableName{Schema: "public", Name: name} }
	specs := []rowsync.Spec{{Name: table("t")}, {Name: table("u")}}
	rows := func(r mark.Rows) topology.Owed {
		o, _ := mark.ParseOwed("app", mark.OwedRows("app", "n3", "n1", r)[0])
		return o
	}
	other := mark.Rows{Table: table("t"), Columns: []string{"other"}, Keys: [][]string{{"1"}}}
	for name, c := range map[string]struct {
		marks []topology.Owed
		want  []rowsync.Spec
		all   bool
	}{
		"rows":               {[]topology.Owed{rows(workflowtest.Rows("1", "2")), rows(workflowtest.Rows("2", "3"))}, []rowsync.Spec{{Name: table("t"), KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}, {"2"}, {"3"}}}}, false},
		"a table":            {[]topology.Owed{rows(workflowtest.Rows("1")), rows(mark.Rows{Table: table("t")})}, []rowsync.Spec{{Name: table("t")}}, false},
		"first the table":    {[]topology.Owed{rows(mark.Rows{Table: table("t")}), rows(workflowtest.Rows("1"))}, []rowsync.Spec{{Name: table("t")}}, false},
		"another key":        {[]topology.Owed{rows(workflowtest.Rows("1")), rows(other)}, []rowsync.Spec{{Name: table("t")}}, false},
		"an unknown table":   {[]topology.Owed{rows(workflowtest.Rows("1")), rows(mark.Rows{Table: table("renamed")})}, specs, true},
		"an earlier mark":    {[]topology.Owed{rows(workflowtest.Rows("1")), {Node: "n3", Origin: "n1"}}, specs, true},
		"one of a later":     {[]topology.Owed{{Node: "n3", Origin: "n1", Rows: "later"}}, specs, true},
		"not of these":       {[]topology.Owed{{Node: "n4", Origin: "n1"}, rows(workflowtest.Rows("1"))}, []rowsync.Spec{{Name: table("t"), KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}}}}, false},
		"none (never asked)": {nil, specs, true},
	} {
		got, all := pending([]string{"n3", "n1"}, topology.Observation{Nodes: []topology.NodeState{{Name: "n1", Owed: c.marks}}}, specs)
		if all != c.all || !slices.EqualFunc(got, c.want, func(a, b rowsync.Spec) bool {
			return a.Name == b.Name && slices.Equal(a.KeyColumns, b.KeyColumns) && slices.EqualFunc(a.Keys, b.Keys, slices.Equal[keyset.Key])
		}) {
			t.Errorf("%s: %+v %v, want %+v %v", name, got, all, c.want, c.all)
		}
	}
}
