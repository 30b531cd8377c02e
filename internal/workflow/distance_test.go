package workflow

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// oneWay makes a server far. The tests count round trips, and measure no time.
	oneWay = 25 * time.Millisecond
	// mostTrips is about twice what a recovery takes: a busy machine lets what is sent side by side count as a
	// chain, and makes waits poll more often. One more for each table, conflict or batch of rows would exceed it.
	mostTrips  = 100
	manyTables = 150
)

// inEach runs a statement for each number, as a transaction of its own. It has the number as %1$s.
func inEach(n int, statement string) string {
	return fmt.Sprintf(`DO $$ BEGIN FOR k IN 1..%d LOOP EXECUTE format(%s, k); COMMIT; END LOOP; END $$`, n, postgres.Literal(statement))
}

// TestRoundTripsDoNotGrow: n1 is lost, n2 has its transactions and n3 lacks them. The agent is beside one of
// the two, and far from the other.
func TestRoundTripsDoNotGrow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, far := range []string{"n3", "n2"} {
		t.Run(far+" is far", func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			trips := new(localpg.Trips)
			l := newFarLab(ctx, t, far, trips)
			l.Exec("n1", `insert into t select i, 'old' from generate_series(1, 500) i`)
			l.Must(l.Mesh.WaitCaughtUp(ctx))
			l.Mesh.Link("n1", "n3").Refuse()
			l.Exec("n1", inEach(manyTables, `insert into many_%1$s values (1, 'n1')`))
			l.Exec("n1", inEach(500, `update t set v = 'n1' where id = %1$s; insert into parted select %1$s * 20 + i from generate_series(1, 20) i;
				insert into log values (%1$s)`))
			l.Arrives(ctx, "n1", "n2")
			l.Exec("n3", `update t set v = 'n3' where id % 2 = 0`)
			l.Arrives(ctx, "n3", "n2")
			known := engine.MemoryOf(l.Engine.Observe(ctx, "n1"))
			l.Must(l.Mesh.Kill(ctx, "n1"))

			before := trips.Sequential()
			recoverN1(ctx, t, l, known, trips)
			if got := trips.Sequential() - before; got > mostTrips {
				t.Errorf("%d sequential round trips, want at most %d", got, mostTrips)
			}
			for _, n := range []string{"n2", "n3"} {
				got, err := localpg.Value[string](ctx, l.Mesh.Node(n), fmt.Sprintf(`select concat_ws(' ', (select count(*) from many_1), (select count(*) from many_%d),
					(select count(*) from parted), (select count(*) from log), count(*) filter (where v = 'n1'), count(*) filter (where v = 'n3')) from t`, manyTables))
				l.Must(err)
				if got != "1 1 10000 500 250 250" {
					t.Errorf("%s has these numbers of rows: %s", n, got)
				}
			}
		})
	}
}

// newFarLab reaches one node through a proxy that counts.
func newFarLab(ctx context.Context, t *testing.T, far string, trips *localpg.Trips) workflowtest.Lab {
	l := workflowtest.At(ctx, t, localpg.Options{Links: true, Schema: []string{
		inEach(manyTables, `create table many_%1$s (id int primary key, v text)`),
		`create table parted (id int primary key) partition by hash (id)`,
		`create table parted_0 partition of parted for values with (modulus 8, remainder 0)`,
		inEach(7, `create table parted_%1$s partition of parted for values with (modulus 8, remainder %1$s)`),
		`create table log (n int); alter table log replica identity full`,
	}}, func(s *localpg.Server) string {
		if s.Name() != far {
			return s.DSN()
		}
		proxy := pgtest.Proxy(t, s.Addr())
		proxy.Delay(oneWay)
		proxy.Count(trips)
		return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=app", proxy.Port())
	})
	awaitProviders(ctx, l)
	l.Must(errors.Join(l.Engine.CreateSeed(ctx, "n2", "n3"), l.Engine.Promote(ctx, "n2", "n3")))
	return l
}

// recoverN1 plans and runs the recovery of n1 as an agent does.
func recoverN1(ctx context.Context, t *testing.T, l workflowtest.Lab, known topology.Memory, trips *localpg.Trips) {
	env, job := envOf(l, "n1"), recoveryOfN1(ctx, l, known)
	env.Config.Recovery.DrainTimeout = time.Second
	start := trips.Sequential()
	env.Failpoint = func(at executor.At, s planner.Step) error {
		t.Logf("%d round trips: %s of %s on %s", trips.Sequential()-start, at, s.Kind, s.Node)
		return nil
	}
	if out := Run(ctx, env, job); out.State != executor.Verified || out.Unclean != nil {
		t.Fatal(out.State, out.Err, out.Unclean)
	}
}
