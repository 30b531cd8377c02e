package verification

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// TestAPublicationThatIsAddedLater: the writes to its table are compared like the others, and those from before the WAL
// was read with it by a comparison of the whole table. If that happens while
// no agent runs, PostgreSQL before version 18 cannot decode the WAL from where the last one has stopped.
func TestAPublicationThatIsAddedLater(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, log := t.Context(), slog.New(slog.DiscardHandler)
	nodes := pgtest.Mesh(t, localpg.Options{Nodes: 2, Schema: []string{`create table first (id int primary key)`}})
	all, m := map[string]*postgres.Server{}, Mesh{Servers: map[string]Server{}}
	// subscribe has both nodes publish a table by itself, and subscribe to that and the earlier ones.
	subscribe := func(table, publications string) {
		for _, n := range nodes.Nodes() {
			must(nodes.Exec(ctx, n.Name(), fmt.Sprintf(`create table if not exists %s (id int primary key); create publication %[1]s for table %[1]s`, table)))
		}
		for _, n := range nodes.Nodes() {
			var name string
			must(all[n.Name()].JSON(ctx, &name, `select to_jsonb(subname) from pg_subscription`))
			must(nodes.Exec(ctx, n.Name(), fmt.Sprintf(`alter subscription %s set publication %s with (copy_data = false)`, name, publications)))
		}
	}
	for _, n := range nodes.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		must(err)
		t.Cleanup(s.Close)
		all[n.Name()], m.Servers[n.Name()] = s, s
	}
	e := engines.New(config.EngineAuto, engine.Options{Cluster: "app", Servers: all, Log: log})
	t.Cleanup(e.Close)
	subscribe("first", "first")
	must(nodes.Exec(ctx, "n1", `select pg_create_logical_replication_slot('held', 'pgoutput')`))
	var obs topology.Observation
	pgtest.Eventually(t, time.Minute, "the providers", func() error {
		obs = e.ObserveAll(ctx)
		if !obs.ProvidersKnown() {
			return fmt.Errorf("not known in %+v", obs)
		}
		return nil
	})
	m.Engine = e
	m.Last = func() (topology.Observation, string) { return obs, "" }
	m.Fresh = func(context.Context) (topology.Observation, string) { return m.Last() }
	var found, owed []string
	o := Options{
		Node: "n1", Slot: "held", Mesh: m, Interval: time.Hour, RowsPerSecond: 1e6, Save: func(Saved) {}, Log: log,
		Ledger: NewLedger(nil, func(d Difference) { found = append(found, d.Table.String()) }, func(Difference) {}),
		Owe:    func(table topology.TableName, _ string) { owed = append(owed, table.String()) },
	}
	v := New(o)
	defer func() { v.close(ctx) }()
	_, err := v.round(ctx)
	must(err)

	must(nodes.Exec(ctx, "n1", `select pg_replication_origin_create('unsent')`))
	unsent, err := all["n1"].Session(ctx)
	must(err)
	defer func() { _ = unsent.Close(ctx) }()
	must(unsent.Exec(ctx, `select pg_replication_origin_session_setup('unsent')`).Close())
	compared := func(table string) {
		t.Helper()
		pgtest.Eventually(t, 10*time.Second, "a row of "+table+" that is not sent", func() error {
			must(unsent.Exec(ctx, fmt.Sprintf(`insert into public.%s select count(*) from public.%[1]s`, table)).Close())
			if _, err := v.round(ctx); err != nil || slices.Contains(found, "public."+table) {
				return err
			}
			return fmt.Errorf("found only %q", found)
		})
		if !slices.Contains(owed, "public."+table) {
			t.Errorf("to be compared whole: %q, want %s too", owed, table)
		}
	}
	subscribe("second", "first, second")
	v.replicated.at = time.Time{} // a minute has passed
	compared("second")

	v.close(ctx)
	must(nodes.Exec(ctx, "n1", `insert into first values (1)`))
	must(nodes.WaitCaughtUp(ctx))
	subscribe("third", "first, second, third")
	o.Saved = v.saved
	v = New(o)
	compared("third")
}

// countedLists counts how often a subscription's tables are read.
type countedLists struct {
	simStore
	read *atomic.Int64
}

func (c countedLists) Subscribed(ctx context.Context, node, provider string) ([]engine.Replica, []topology.TableName, error) {
	c.read.Add(1)
	return c.simStore.Subscribed(ctx, node, provider)
}

// TestAScheduledScanListsTheTablesOnce: else its time would grow with the square of their number.
func TestAScheduledScanListsTheTablesOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tables, links = 3, 6
		s, compared := newSim(t, 1), 0
		lists := countedLists{s.simStore, new(atomic.Int64)}
		w := NewWhole(WholeOptions{
			Mesh: Mesh{Engine: lists, instead: s.simStore, Last: s.observe},
			Mine: func() bool { return true }, Every: time.Hour, Open: func(time.Time) bool { return true },
			Save: func(now Tables) { compared = len(now.Compared) }, Ledger: NewLedger(nil, nil, nil), Log: slog.New(slog.DiscardHandler),
		})
		if err := w.pass(t.Context()); err != nil || compared != tables || lists.read.Load() != links {
			t.Errorf("%d tables were compared with %d readings, want %d with %d: %v", compared, lists.read.Load(), tables, links, err)
		}
	})
}
