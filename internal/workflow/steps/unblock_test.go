package steps

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/data/keyset"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/native"
	"healer/topology"
)

// lab is a mesh of three nodes with one table.
type lab struct {
	pgtest.Lab

	engine  *engine.Engine
	servers map[string]Server
	pools   map[string]*postgres.Server
	repairs *repairs.Gate
}

func newLab(ctx context.Context, t *testing.T) lab { return newLabWith(ctx, t, localpg.Options{}) }

func newLabWith(ctx context.Context, t *testing.T, o localpg.Options) lab {
	return newLabAt(ctx, t, o, (*localpg.Server).DSN)
}

// newLabAt reaches each server by that connection string.
func newLabAt(ctx context.Context, t *testing.T, o localpg.Options, dsn func(*localpg.Server) string) lab {
	o.Nodes, o.Schema = 3, append(o.Schema, `create table t (id int primary key, v text)`)
	l := lab{Lab: pgtest.NewLab(t, o), servers: map[string]Server{}}
	all := map[string]*postgres.Server{}
	for _, n := range l.Mesh.Names() {
		s, err := postgres.Open(n, dsn(l.Mesh.Node(n)))
		l.Must(err)
		t.Cleanup(s.Close)
		l.servers[n], all[n] = s, s
	}
	l.pools = all
	l.engine = native.New(engine.Options{Cluster: "app", Servers: all, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(l.engine.Close)
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `select pg_create_logical_replication_slot(`+postgres.Literal(topology.HistorySlotName("app", n))+`, 'pgoutput')`)
		trail, err := l.engine.Trail(ctx, n)
		l.Must(err)
		l.Must(l.engine.MarkHistory(ctx, n, trail.Now))
	}
	l.repairs = repairs.ForCommand(&config.Config{Cluster: "app", Repairs: config.Repairs{Keep: time.Hour, MaxBytes: 1 << 20}}, l.engine, all)
	l.repairs.Store().Dir = t.TempDir()
	return l
}

// deleteBeforeInsert has n3 receive the deletion of a row before the row itself, and n2 write the
// row again. In between n3 runs some SQL.
func (l lab) deleteBeforeInsert(ctx context.Context, between ...string) {
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)
	l.Exec("n1", `insert into t values (1, 'n1'), (2, 'n1')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Exec("n2", `delete from t where id = 1`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n2", "n3"))
	for _, sql := range between {
		l.Exec("n3", sql)
	}
	l.Exec("n3", `alter subscription sub_n3_from_n1 enable`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n3"))
	l.Exec("n2", `insert into t values (1, 'n2')`)
}

// A row that no gap is known to have touched blocks n3. The wait finds it through the failing
// worker, and it is compared afterwards.
func TestWaitReadsWhatAWorkerFailsAt(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	m, e, must := l.Mesh, l.engine, l.Must

	l.deleteBeforeInsert(ctx)

	p := planner.Plan{Cluster: "app", Node: "n1", Survivors: []string{"n2", "n3"}}
	r := l.run("n1")
	r.obs = e.ObserveAll(ctx, "n1")
	unproved(r.obs, "n2", "n3")
	removed := 0
	must(r.barrier(p, nil, &removed)(ctx))
	if removed != 1 {
		t.Errorf("%d rows were removed, want the one that n2 writes anew", removed)
	}

	// The run ends before it compares the row, and the next run takes it over.
	left := r.Uncompared()
	must(r.Close(ctx))
	options := r.Options
	options.Earlier = left
	r = New(options)
	r.obs = e.ObserveAll(ctx, "n1")
	res, err := r.applyVerify(ctx, p, planner.Step{})
	must(err)
	if res.Figures[executor.FigureCompared] != 1 || res.Figures[executor.FigureRepaired] != 0 {
		t.Errorf("%v: want that this row was compared, and equal", res.Figures)
	}
	if left := r.Uncompared(); len(left) > 0 {
		t.Errorf("%d sets are left after the comparison", len(left))
	}
	const rows = `select string_agg(id || v, ' ' order by id) from t`
	got, err := localpg.Value[string](ctx, m.Node("n3"), rows)
	must(err)
	if want := "1n2 2n1"; got != want {
		t.Errorf("n3 has %s, want %s", got, want)
	}
	must(r.Close(ctx))
}

// unproved has an observation not know the provider of the reader's subscription, as when its worker
// was never seen at work.
func unproved(obs topology.Observation, provider, reader string) {
	slot := ""
	for _, n := range obs.Nodes {
		for i, s := range n.Subscriptions {
			if n.Name == reader && s.Provider == provider {
				slot, n.Subscriptions[i].Provider = s.Slot, ""
			}
		}
	}
	for _, n := range obs.Nodes {
		for i, s := range n.Slots {
			if n.Name == provider && s.Name == slot {
				n.Slots[i].Kind, n.Slots[i].To = topology.SlotForeign, ""
			}
		}
	}
}

// run is a run with these nodes lost.
func (l lab) run(lost ...string) *Run {
	return New(Options{
		Engine: l.engine, Servers: l.servers, Wrap: func(_ string, err error) error { return err },
		Trigger: func() planner.Trigger { return planner.Trigger{Lost: lost} },
		Log:     slog.New(slog.DiscardHandler),
		Repair:  l.repairs.Begin(repairs.Purpose{Work: permit.Recovery}),
	})
}

// blocked has n3 fail at two rows that n2 writes. One was deleted by n2, and brought to n3 by a gap
// after that. The other was given to n3 by a comparison already.
func (l lab) blocked(ctx context.Context, t *testing.T) *Run {
	l.deleteBeforeInsert(ctx, `alter subscription sub_n3_from_n2 disable`)
	l.Exec("n2", `insert into t values (3, 'first')`)
	l.Exec("n2", `update t set v = 'n2' where id = 3`)

	r := l.run()
	r.obs = l.engine.ObserveAll(ctx)
	counted := r.noteFailures(ctx, nil)
	for known := false; !known && ctx.Err() == nil; {
		_, known = r.unblocker(planner.Plan{}).failures[worker{"n3", "sub_n3_from_n2"}]
	}
	counted(topology.Observation{})
	peers, err := r.sessions(ctx, []string{"n2", "n3"})
	l.Must(err)
	defer closeAll(ctx, peers)
	ahead, err := bykey.CompareRows(ctx, peers, bykey.RowSet{
		Table: topology.TableName{Schema: "public", Name: "t"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"3"}},
	}, func(context.Context) error { return nil }, bykey.Policy{})
	l.Must(err)
	if len(ahead) != 1 || ahead[0].State != bykey.RowRepaired {
		t.Fatalf("%+v: want that n3 is given row 3", ahead)
	}
	l.Exec("n3", `alter subscription sub_n3_from_n2 enable`)
	return r
}

// unblocked checks that n2 and n3 have what n2 wrote.
func (l lab) unblocked(ctx context.Context, t *testing.T) {
	t.Helper()
	for _, n := range []string{"n2", "n3"} {
		got, err := localpg.Value[string](ctx, l.Mesh.Node(n), `select string_agg(id || v, ' ' order by id) from t`)
		l.Must(err)
		if want := "1n2 2n1 3n2"; got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
	}
}

// Changes of a returned node are blocked by rows on the other one. The drain removes these, and
// both have what the node wrote. The node is not told of the removal, so the rows are marked.
func TestDrainUnblocksWorkers(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	r := l.blocked(ctx, t)
	p := planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: []string{"n1", "n3"}, Readers: []string{"n1", "n3"}}
	l.Must(r.drain(ctx, p, "n3"))
	l.unblocked(ctx, t)
	l.Must(r.Close(ctx))

	r = l.run()
	res, err := r.applyCompare(ctx, p, planner.Step{})
	l.Must(err)
	if got := res.Figures[executor.FigureCompared]; got != 2 {
		t.Errorf("%s: want the two rows that were removed", res.Evidence)
	}
	l.nothingOwed(ctx, t)
	l.Must(r.Close(ctx))
}

// The node was back before anybody was fenced off from it: there is no drain, and the pending
// comparison waits. Only another row is to be compared. What is removed so that the worker goes on is
// compared too, and nothing else.
func TestComparisonUnblocksWorkers(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.Must(l.blocked(ctx, t).Close(ctx))
	l.Must(l.engine.OweRows(ctx, "n3", "n2", "n2", rowsOfT("7")))
	r := l.run()
	others := []string{"n1", "n3"}
	res, err := r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: others, Readers: others}, planner.Step{})
	l.Must(err)
	if got := res.Figures[executor.FigureCompared]; got != 3 {
		t.Errorf("%s: want the row that was named, and the two that were removed", res.Evidence)
	}
	l.unblocked(ctx, t)
	l.nothingOwed(ctx, t)
	l.Must(r.Close(ctx))
}

// unseen is an engine that cannot tell which node n3 reads from until a row was removed for its worker.
type unseen struct {
	Engine
	run   *Run
	shown bool
}

func (e *unseen) ObserveAll(ctx context.Context, lost ...string) topology.Observation {
	obs := e.Engine.ObserveAll(ctx, lost...)
	if e.shown = e.shown || len(e.run.removedRows()) > 0; !e.shown {
		unproved(obs, "n2", "n3")
	}
	return obs
}

// A worker that fails at once does not show which node it reads from, and without that nothing is
// compared. So what blocks it is removed first.
func TestComparisonUnblocksUnknownLinks(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l := newLab(ctx, t)
	l.Must(l.blocked(ctx, t).Close(ctx))
	l.Must(l.engine.OweRows(ctx, "n3", "n2", "n2", rowsOfT("7")))
	r := l.run()
	r.Engine = &unseen{Engine: r.Engine, run: r}
	others := []string{"n1", "n3"}
	_, err := r.applyCompare(ctx, planner.Plan{Cluster: "app", Kind: planner.Rejoin, Node: "n2", Survivors: others, Readers: others}, planner.Step{})
	l.Must(err)
	l.unblocked(ctx, t)
	l.nothingOwed(ctx, t)
	l.Must(r.Close(ctx))
}
