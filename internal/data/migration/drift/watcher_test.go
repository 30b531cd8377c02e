package drift_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/internal/data/migration/drift"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

func details(r drift.Report) string {
	var all []string
	for _, node := range []string{"n1", "n2"} {
		for _, f := range r.Findings(node) {
			all = append(all, node+": "+f.Detail)
		}
	}
	return strings.Join(all, "\n")
}

func TestWatcher(t *testing.T) {
	pgtest.Exhaustive(t)
	for _, name := range []string{localpg.Native, localpg.Pglogical, localpg.Spock} {
		t.Run(name, func(t *testing.T) {
			if name == localpg.Spock {
				pgtest.NeedsSpock(t)
			}
			watch(t, pgtest.Mesh(t, localpg.Options{
				Engine: name, Nodes: 2, Tables: []string{"t"}, Schema: []string{"CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE old (id int)"},
			}))
		})
	}
}

func watch(t *testing.T, mesh *localpg.Mesh) {
	ctx, log := t.Context(), slog.New(slog.DiscardHandler)
	run := func(node, sql string) {
		t.Helper()
		if _, err := mesh.Node(node).Exec(ctx, sql+"; SELECT pg_stat_force_next_flush()"); err != nil {
			t.Fatal(err)
		}
	}
	source := drift.Source{Servers: map[string]*postgres.Server{}, Local: []string{"public.own"}}
	for _, n := range mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		source.Servers[n.Name()] = s
	}
	e := engines.New(config.EngineAuto, engine.Options{Cluster: "app", Servers: source.Servers, Log: log})
	defer e.Close()
	var obs topology.Observation
	pgtest.Eventually(t, pgtest.Patience, "the links are known", func() error {
		obs = e.ObserveAll(ctx)
		if !obs.Nodes[0].ProvidersKnown() || !obs.Nodes[1].ProvidersKnown() {
			return fmt.Errorf("nodes are %+v", obs.Nodes)
		}
		return nil
	})
	w := drift.NewWatcher(drift.Options{
		Source: source, Observation: func() topology.Observation { return obs }, End: func(string) topology.LSN { return 0 }, Store: func(drift.Baseline) {},
	})
	run("n1", "INSERT INTO t VALUES (1); INSERT INTO old VALUES (1); CREATE INDEX early ON t (id)")
	w.Refresh(ctx)
	first := w.Latest()["n1"]

	run("n1", "CREATE TEMP TABLE scratch (id serial PRIMARY KEY); ANALYZE t")
	w.Refresh(ctx)
	if first == nil || w.Latest()["n1"] != first {
		t.Errorf("the schema was read again, or never: %v", first)
	}

	for _, node := range []string{"n1", "n2"} {
		run(node, "CREATE TABLE fresh (id int); CREATE TABLE idle (id int)")
	}
	run("n2", "INSERT INTO fresh VALUES (1); CREATE TABLE own (id int); INSERT INTO own VALUES (1); ALTER TABLE t ADD n int")
	w.Refresh(ctx)
	const news = "n1: the schema differs: column public.t.n is only on n2\nn2: rows are written to public.fresh, which no node publishes"
	if early, late := details(w.Lasting(time.Now())), details(w.Lasting(time.Now().Add(time.Hour))); early != "" || late != news {
		t.Errorf("at once %q, and later\n%s", early, late)
	}
	ended, end := context.WithCancel(ctx)
	end()
	if read, unread := w.Refresh(ctx), w.Refresh(ended); len(read) > 0 || len(unread) != 2 {
		t.Errorf("%v are unread, and %v when no node can be read", read, unread)
	}
	if got := details(w.Lasting(time.Now().Add(time.Minute))); got != "" {
		t.Errorf("after a minute in which no schema was read:\n%s", got)
	}
	all, err := source.Read(ctx, obs)
	if got := details(all); err != nil || !strings.Contains(got, "index public.t.early is only on n1") || !strings.Contains(got, "to public.old,") {
		t.Errorf("a command finds\n%s\n%v", got, err)
	}
}
