package spock_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/grants"
	"healer/postgres/spock"
	"healer/topology"
)

// TestSpockRemedies runs the remedies for operators in a real mesh. It runs where
// HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestSpockRemedies(t *testing.T) {
	t.Parallel()
	mesh := pgtest.Mesh(t, localpg.Options{Engine: localpg.Spock, Schema: []string{"CREATE TABLE kv (k bigint PRIMARY KEY, v text)"}})
	ctx := t.Context()
	exec := func(node, sql string) {
		t.Helper()
		if err := mesh.Exec(ctx, node, sql); err != nil {
			t.Fatalf("%s: %s: %v", node, sql, err)
		}
	}
	// paste runs what a remedy has for the node.
	paste := func(node, remedy string) {
		t.Helper()
		_, sql, ok := strings.Cut(remedy, "on "+node+": ")
		if !ok {
			t.Fatalf("the remedy is %q", remedy)
		}
		sql, _, _ = strings.Cut(sql, "; and healer ")
		exec(node, sql)
	}
	open := func(role string) *engine.Engine {
		servers := map[string]*postgres.Server{}
		for _, n := range mesh.Nodes() {
			s, err := postgres.Open(n.Name(), n.DSN()+role)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(s.Close)
			servers[n.Name()] = s
		}
		e := spock.New(engine.Options{Cluster: "test", Servers: servers, Log: slog.New(slog.DiscardHandler)})
		t.Cleanup(e.Close)
		return e
	}
	e := open("")
	exec("n1", "INSERT INTO kv VALUES (1, 'a')")
	if err := mesh.WaitCaughtUp(ctx); err != nil {
		t.Fatal(err)
	}
	pgtest.Eventually(t, time.Minute, "all providers are known", func() error {
		if !e.ObserveAll(ctx).ProvidersKnown() {
			return errors.New("not yet")
		}
		return nil
	})

	// A subscription that somebody disabled.
	exec("n2", "SELECT spock.sub_disable('"+localpg.SubscriptionName("n2", "n1")+"')")
	pair := []engine.Pair{{From: "n1", To: "n2"}}
	var f *topology.Fault
	if err := e.Barrier(ctx, pair); !errors.As(err, &f) || f.Code != "subscription_disabled" {
		t.Fatalf("got %v", err)
	}
	paste("n2", f.Hint)
	if err := e.Barrier(ctx, pair); err != nil {
		t.Error(err)
	}

	// A role without the privileges, and the statements printed for it.
	exec("n1", "CREATE ROLE somebody LOGIN")
	if f, ok := open(" user=somebody").Observe(ctx, "n1").Blocked(); !ok || f.Code != "engine_unread" {
		t.Errorf("blocked by %+v %v", f, ok)
	}
	for range 2 {
		exec("n1", grants.Script("somebody"))
	}
	if f, ok := open(" user=somebody").Observe(ctx, "n1").Blocked(); ok {
		t.Errorf("a role with what is printed is blocked by %+v", f)
	}

	// A transaction that n2 discarded, and that a laggard would get from it.
	exec("n2", "ALTER SYSTEM SET spock.exception_behaviour = 'discard'")
	exec("n2", "SELECT pg_reload_conf()")
	exec("n2", "ALTER TABLE kv ADD CHECK (v <> 'bad')")
	exec("n3", "SELECT spock.sub_disable('"+localpg.SubscriptionName("n3", "n1")+"')")
	exec("n1", "INSERT INTO kv VALUES (2, 'bad')")
	discarded := func() (topology.Finding, bool) {
		seen, err := e.Inspect(ctx, e.ObserveAll(ctx), "n1")
		if err != nil {
			t.Fatal(err)
		}
		n2, _ := seen.Node("n2")
		return n2.Blocked()
	}
	var found topology.Finding
	pgtest.Eventually(t, time.Minute, "what n2 discarded is reported", func() error {
		var ok bool
		found, ok = discarded()
		if !ok || found.Code != "transactions_discarded" {
			return errors.New("blocked by " + found.Code)
		}
		return nil
	})
	for range 2 {
		paste("n2", found.Remedy)
	}
	if f, ok := discarded(); ok {
		t.Errorf("with all resolved n2 is blocked by %+v", f)
	}
}

// TestSpockFenceOutlivesACrash: while a node is fenced off, a crash must not reset what
// counts as applied, or a recovery would apply it again. It runs where
// HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestSpockFenceOutlivesACrash(t *testing.T) {
	t.Parallel()
	mesh := pgtest.Mesh(t, localpg.Options{Engine: localpg.Spock, Schema: []string{"CREATE TABLE kv (k bigint PRIMARY KEY, v text)"}})
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	servers := map[string]*postgres.Server{}
	for _, n := range mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		must(err)
		t.Cleanup(s.Close)
		servers[n.Name()] = s
	}
	e := spock.New(engine.Options{Cluster: "test", Servers: servers, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(e.Close)
	for range 20 {
		must(mesh.Exec(ctx, "n1", "INSERT INTO kv SELECT count(*), 'a' FROM kv"))
	}
	must(mesh.WaitCaughtUp(ctx))
	n2, _ := e.ObserveAll(ctx).Node("n2")
	sub, ok := n2.From("n1")
	if !ok {
		t.Fatal("n2 reads from nobody known")
	}
	_, err := e.Fence(ctx, "n2", sub, topology.Identity{})
	must(err)
	origin := func() string {
		t.Helper()
		at, err := localpg.Value[string](ctx, mesh.Node("n2"), "SELECT pg_replication_origin_progress($1, false)::text", sub.Origin)
		must(err)
		return at
	}
	before := origin()
	must(mesh.Kill(ctx, "n2"))
	must(mesh.Node("n2").Start(ctx))
	if after := origin(); after != before || before == "0/0" {
		t.Errorf("the origin was at %s, and is at %s after the crash", before, after)
	}
}
