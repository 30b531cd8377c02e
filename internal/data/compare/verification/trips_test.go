package verification

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// TestRoundOfManyTables: a round takes a few round trips to the other regions, however many tables were written. A row
// that differs is found among them, also beside a table that cannot be compared.
func TestRoundOfManyTables(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const tables, most = 100, 40
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	each := func(sql string) string {
		return fmt.Sprintf(`do $$ begin for i in 1..%d loop execute format('%s', i); end loop; end $$`, tables, sql)
	}
	ctx := t.Context()
	mesh := pgtest.Mesh(t, localpg.Options{Nodes: 2, Schema: []string{each(`create table t%s (id int primary key, v int); insert into t%1$s values (1, 0)`)}})
	must(mesh.Exec(ctx, "n1", `select pg_create_logical_replication_slot('held', 'pgoutput')`))
	far, trips := pgtest.Proxy(t, mesh.Node("n2").Addr()), new(localpg.Trips)
	far.Delay(20 * time.Millisecond)
	far.Count(trips)
	all, m := map[string]*postgres.Server{}, Mesh{Servers: map[string]Server{}}
	for name, dsn := range map[string]string{"n1": mesh.Node("n1").DSN(), "n2": fmt.Sprintf("%s port=%d", mesh.Node("n2").DSN(), far.Port())} {
		s, err := postgres.Open(name, dsn)
		must(err)
		t.Cleanup(s.Close)
		all[name], m.Servers[name] = s, s
	}
	log := slog.New(slog.DiscardHandler)
	e := engines.New(config.EngineAuto, engine.Options{Cluster: "app", Servers: all, Log: log})
	t.Cleanup(e.Close)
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
	v := New(Options{
		Node: "n1", Slot: "held", Mesh: m, Interval: time.Hour, RowsPerSecond: 1e6, Save: func(Saved) {}, Log: log,
		Ledger: NewLedger(nil, func(d Difference) { found = append(found, fmt.Sprint(d.Table, d.Key)) }, func(Difference) {}),
		Owe:    func(table topology.TableName, _ string) { owed = append(owed, table.String()) },
	})
	defer v.close(ctx)
	round := func() (compared int64, roundTrips int, err error) {
		t.Helper()
		must(mesh.Exec(ctx, "n1", each(`insert into t%s select max(id) + 1 from t%1$s`)))
		must(mesh.WaitCaughtUp(ctx))
		rows, before := v.State().Compared, trips.Sequential()
		_, err = v.round(ctx)
		return v.State().Compared - rows, trips.Sequential() - before, err
	}
	few := func() error { // a barrier takes more round trips on a busy machine
		compared, got, err := round()
		must(err)
		t.Log(got, "round trips")
		if compared != tables || got > most {
			return fmt.Errorf("%d rows were compared in %d round trips, want %d in %d at most", compared, got, tables, most)
		}
		return nil
	}
	pgtest.Eventually(t, time.Minute, "a round in few round trips", few)
	if len(found)+len(owed) > 0 {
		t.Fatalf("equal tables: found %q, owed %q", found, owed)
	}

	far.Delay(0)
	must(mesh.Exec(ctx, "n1", `select pg_replication_origin_create('unsent')`))
	must(mesh.Exec(ctx, "n1", `select pg_replication_origin_session_setup('unsent'); update t7 set v = 7 where id = 1; delete from t70 where id = 1`))
	must(mesh.Exec(ctx, "n2", `alter table t8 drop constraint t8_pkey`))
	compared, _, err := round()
	if err == nil || !strings.Contains(err.Error(), "table public.t8: ") || compared != tables+1 {
		t.Errorf("%d rows were compared, with the error %v; want all but the one of t8", compared, err)
	}
	slices.Sort(found)
	if diff := cmp.Diff([][]string{{"public.t7 [1]", "public.t70 [1]"}, {"public.t8"}}, [][]string{found, owed}); diff != "" {
		t.Error(diff)
	}
	if len(v.doubted) != 1 {
		t.Errorf("compared one by one from now on: %v, want only t8", v.doubted)
	}
}
