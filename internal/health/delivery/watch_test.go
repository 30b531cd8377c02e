package delivery_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"healer/config"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/verification"
	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/server/history"
	"healer/internal/health/delivery"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/native"
	"healer/topology"
)

// rig watches the link from n1 to n2.
type rig struct {
	pgtest.Lab

	engine  *engine.Engine
	servers map[string]*postgres.Server
	gate    *repairs.Gate
	// publication is that of each node, and sub n2's subscription.
	publication, sub string
	saved            delivery.Saved
	// said has the findings of each look.
	said chan string
	// offers and slots are set once the watch has read the link and its slot.
	offers, slots atomic.Bool
	// missed is set once it has noted a table for a comparison.
	missed atomic.Bool
	// refused counts the barriers of the watch that have failed.
	refused atomic.Int64
}

func newRig(t *testing.T) *rig {
	pgtest.Exhaustive(t)
	t.Parallel()
	r := &rig{servers: map[string]*postgres.Server{}, sub: localpg.SubscriptionName("n2", "n1"), Lab: pgtest.NewLab(t, localpg.Options{
		Nodes: 2, Tables: []string{"a", "b", "c"}, Conf: map[string]string{"wal_retrieve_retry_interval": "300ms"},
		Schema: []string{`CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL); CREATE TABLE c (LIKE a INCLUDING ALL)`},
	})}
	for _, n := range r.Mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		r.Must(err)
		t.Cleanup(s.Close)
		r.servers[n.Name()] = s
	}
	r.engine = native.New(engine.Options{Servers: r.servers, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(r.engine.Close)
	r.gate = repairs.ForCommand(&config.Config{Mode: config.ModeAuto, Repairs: config.Repairs{Keep: time.Hour, MaxBytes: 1 << 20}}, r.engine, r.servers)
	r.gate.Store().Dir = t.TempDir()
	r.publication = r.Text("n1", `SELECT pubname::text FROM pg_publication`)
	return r
}

func (r *rig) start() (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	nodes, catalogs := mesh.New(counting{r.engine, &r.refused}, r.servers), new(atomic.Int64)
	observe := func(ctx context.Context) (topology.Observation, string) { return nodes.Observe(ctx), "" }
	once := verification.Once{Mesh: verification.Mesh{
		Engine: r.engine, Repairs: r.gate, Servers: map[string]verification.Server{"n1": r.servers["n1"], "n2": r.servers["n2"]},
		Fresh: observe, Last: func() (topology.Observation, string) { return observe(ctx) },
	}}
	r.said = make(chan string, 100_000)
	w := delivery.New(delivery.Options{
		Server: noting{r.servers["n1"], &r.slots}, Interval: 300 * time.Millisecond,
		Note: func(job string, err error) {
			if err != nil {
				r.Log(job, err)
			}
		},
		Mesh:     func() (*mesh.Group, bool) { return nodes.Group(nodes.Observe(ctx)), true },
		Catalogs: func() int64 { return catalogs.Add(1) }, Unreceived: func() []subtables.Unreceived { return nil },
		History: history.Open(r.engine, r.servers["n1"], "n1"), Replicas: r.engine.Replicas, Compare: once.Compare,
		Permit: func() rowsync.Permit { return r.gate.Begin(repairs.Purpose{Work: permit.Drift}) },
		Saved:  r.saved, Save: func(now delivery.Saved) {
			r.saved = now
			r.offers.Store(len(now.Links) > 0)
			r.missed.CompareAndSwap(false, len(now.Missed) > 0)
		},
		Report: func(found []topology.Finding) { r.said <- fmt.Sprint(found) },
	})
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	r.Cleanup(stop)
	r.Eventually("the link is read", func() error {
		if !r.offers.Load() || !r.slots.Load() {
			return errors.New("not yet")
		}
		return nil
	})
	return stop
}

// noting is a server that notes that it was asked.
type noting struct {
	*postgres.Server
	asked *atomic.Bool
}

func (n noting) JSON(ctx context.Context, into any, sql string, args ...any) error {
	defer n.asked.Store(true)
	return n.Server.JSON(ctx, into, sql, args...)
}

// counting is the engine, and counts its barriers that fail.
type counting struct {
	*engine.Engine
	failed *atomic.Int64
}

func (c counting) Barrier(ctx context.Context, pairs []engine.Pair) error {
	err := c.Engine.Barrier(ctx, pairs)
	if err != nil {
		c.failed.Add(1)
	}
	return err
}

// keepHistory makes the slot from which the watch reads the WAL of n1.
func (r *rig) keepHistory() {
	r.Exec("n1", `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, topology.HistorySlotName("app", "n1"))
}

// skip disables n2's subscription, and advances its slot past a write of n1.
func (r *rig) skip(write string) {
	r.Must(r.Mesh.Follow(r.Context(), "n2", "n1", false))
	r.Exec("n1", write)
	r.Eventually("the slot is free", func() error {
		return r.Mesh.Exec(r.Context(), "n1", `SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, r.Mesh.Slot("n1", "n2"))
	})
}

// looked returns when each loop of the watch has had the time for several looks. Nothing may be found in them.
func (r *rig) looked() {
	r.Helper()
	for len(r.said) > 0 {
		r.says("[]", "{")
	}
	for range 30 {
		r.says("[]", "{")
	}
}

// says returns the first findings that have these words. None before them may have what is never to be said.
func (r *rig) says(words string, never ...string) (said string) {
	r.Helper()
	for limit := time.After(pgtest.Patience); !strings.Contains(said, words); {
		select {
		case said = <-r.said:
		case <-limit:
			r.Fatalf("the findings lack %s: %s", words, said)
		}
		for _, wrong := range never {
			if strings.Contains(said, wrong) {
				r.Fatalf("before %s the findings are %s", words, said)
			}
		}
	}
	return said
}

func TestWithheldTablesAreNamedAndCompared(t *testing.T) {
	r := newRig(t)
	alter := "ALTER PUBLICATION " + r.publication
	r.Exec("n1", alter+" DROP TABLE c") // one way, before Healer looks
	stop := r.start()
	r.Exec("n2", alter+" DROP TABLE b") // on purpose, on all nodes
	r.Exec("n1", alter+" DROP TABLE a, b")
	r.Exec("n1", `INSERT INTO a VALUES (1)`)
	said := r.says("table_withheld n2 does not receive the changes that n1 makes to public.a:", "public.b", "public.c")
	remedy, _, _ := strings.Cut(said[strings.Index(said, "ALTER PUBLICATION"):], ";")
	g := mesh.New(r.engine, r.servers).Group(r.engine.ObserveAll(t.Context()))
	refresh := subtables.Refresh{Engine: r.engine, Group: g, Missed: []subtables.Unreceived{{Pair: engine.Pair{From: "n1", To: "n2"}}}}
	if _, err := refresh.Run(t.Context(), rowsync.Mode{}); err == nil || !strings.Contains(err.Error(), "leaves the subscription as it is") {
		t.Errorf("a refresh ends with %v", err)
	}
	r.Exec("n1", remedy)
	r.says("rows of public.a differ", "[]")
	stop()
	r.start()
	r.says("rows of public.a differ", "[]")
	r.Exec("n1", `DELETE FROM a`)
	r.says("[]")
}

func TestTableThatARecordedMigrationRebuildsIsNotMissed(t *testing.T) {
	r := newRig(t)
	journaltest.Connect(r.Lab, "postgres", journal.Settings{Record: true}, false)
	r.start()
	r.Exec("n1", `ALTER TABLE a RENAME TO old; CREATE TABLE a (id bigint PRIMARY KEY); INSERT INTO a TABLE old; DROP TABLE old`)
	r.looked()
	if r.missed.Load() {
		t.Fatal("the table was noted for a comparison")
	}
	alter := "ALTER PUBLICATION " + r.publication
	r.Exec("n1", alter+" DROP TABLE a; INSERT INTO a VALUES (1); "+alter+" ADD TABLE a")
	r.says("rows of public.a differ")
}

func TestAdvancedSlotIsFound(t *testing.T) {
	r := newRig(t)
	r.keepHistory()
	r.start()
	r.skip(`INSERT INTO a VALUES (1)`)
	r.Exec("n1", `INSERT INTO b VALUES (1)`)
	r.Must(r.Mesh.Follow(t.Context(), "n2", "n1", true))
	r.says("rows of public.a differ: n2 has missed changes from n1, because slot", "public.b")
	r.Exec("n1", `DELETE FROM a`)
	r.says("[]")
}

// No row can be compared while the subscription is disabled, and the history need not last until it is enabled.
func TestAdvancedSlotIsRememberedWhileALinkIsDisabled(t *testing.T) {
	r := newRig(t)
	r.keepHistory()
	r.start()
	r.skip(`INSERT INTO a VALUES (1)`)
	r.Eventually("three comparisons have failed", func() error {
		if n := r.refused.Load(); n < 3 {
			return fmt.Errorf("only %d", n)
		}
		return nil
	})
	r.Exec("n1", `SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, topology.HistorySlotName("app", "n1"))
	r.looked()
	r.Must(r.Mesh.Follow(t.Context(), "n2", "n1", true))
	r.says("rows of public.a differ: n2 has missed changes from n1, because slot")
}

func TestWritesBetweenTwoSubscriptionsAreFound(t *testing.T) {
	r := newRig(t)
	r.keepHistory()
	r.start()
	create := r.Text("n2", `SELECT format('CREATE SUBSCRIPTION anew CONNECTION %L PUBLICATION %I WITH (copy_data = false, origin = none)',
		subconninfo, subpublications[1]) FROM pg_subscription`)
	r.Exec("n2", "DROP SUBSCRIPTION "+r.sub)
	r.Exec("n1", `INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)`)
	r.Exec("n2", `SELECT pg_replication_origin_create('copy')`)
	r.Exec("n2", `SELECT pg_replication_origin_session_setup('copy'); INSERT INTO b VALUES (1); COMMIT; SELECT pg_replication_origin_session_reset()`)
	r.looked()
	r.Exec("n2", create)
	r.says("rows of public.a differ: n2 has missed changes from n1, because slot anew", "public.b")
	r.Exec("n1", `DELETE FROM a`)
	r.says("[]")
}

// The row -1 is outside the filter, so it keeps no finding from ending.
func TestLossesAreFoundInTablesThatAreReplicatedInPart(t *testing.T) {
	for name, c := range map[string]struct{ publish, table string }{
		"row filter":  {"insert, update, delete, truncate", "a WHERE (id > 0)"},
		"no truncate": {"insert, update, delete", "a"},
	} {
		for how, lose := range map[string]func(r *rig){
			"withheld": func(r *rig) {
				r.Exec("n1", "ALTER PUBLICATION "+r.publication+" DROP TABLE a")
				r.Exec("n1", `INSERT INTO a VALUES (1)`)
				r.says("table_withheld")
				r.Exec("n1", "ALTER PUBLICATION "+r.publication+" ADD TABLE "+c.table)
			},
			"skipped": func(r *rig) {
				r.skip(`INSERT INTO a VALUES (1)`)
				r.Must(r.Mesh.Follow(r.Context(), "n2", "n1", true))
			},
		} {
			t.Run(name+", "+how, func(t *testing.T) {
				r := newRig(t)
				r.Everywhere(fmt.Sprintf("ALTER PUBLICATION %s SET (publish = '%s'); ALTER PUBLICATION %[1]s SET TABLE %[3]s", r.publication, c.publish, c.table))
				r.keepHistory()
				r.Exec("n1", `INSERT INTO a VALUES (-1)`)
				r.CaughtUp()
				r.start()
				lose(r)
				r.says("rows of public.a differ")
				r.Exec("n1", `DELETE FROM a WHERE id = 1`)
				r.says("[]")
			})
		}
	}
}

func TestRowThatWasTruncatedOnPurposeIsNotMissed(t *testing.T) {
	r := newRig(t)
	r.Everywhere("ALTER PUBLICATION " + r.publication + " SET (publish = 'insert, update, delete')")
	r.keepHistory()
	r.Exec("n1", `INSERT INTO a VALUES (1)`)
	r.CaughtUp()
	r.Exec("n2", `TRUNCATE a`)
	r.start()
	r.skip(`UPDATE a SET id = id; INSERT INTO b VALUES (1)`)
	r.Must(r.Mesh.Follow(t.Context(), "n2", "n1", true))
	r.says("rows of public.b differ", "public.a")
}

func TestFailingCopyIsNamedAndEnded(t *testing.T) {
	r := newRig(t)
	r.start()
	r.Everywhere(`CREATE TABLE d (id int PRIMARY KEY); INSERT INTO d VALUES (1)`)
	r.Everywhere("ALTER PUBLICATION " + r.publication + " ADD TABLE d")
	r.Exec("n1", "ALTER SUBSCRIPTION "+localpg.SubscriptionName("n1", "n2")+" REFRESH PUBLICATION WITH (copy_data = false)")
	r.Exec("n2", "ALTER SUBSCRIPTION "+r.sub+" REFRESH PUBLICATION")
	r.Exec("n1", `INSERT INTO d VALUES (2)`)
	r.says("copy_stuck n2 does not receive the changes that n1 makes to public.d: the initial table copy keeps failing")
	g := mesh.New(r.engine, r.servers).Group(r.engine.ObserveAll(t.Context()))
	colliding, err := subtables.ReadColliding(t.Context(), g)
	r.Must(err)
	report, err := subtables.Refresh{Engine: r.engine, Group: g, Missed: colliding}.Run(t.Context(), rowsync.Mode{
		Permit: r.gate.Begin(repairs.Purpose{Work: permit.Verify}), Options: rowsync.Options{Repair: true, Barrier: g.Barrier},
	})
	r.Must(err)
	if report.Repaired != 1 {
		t.Errorf("the refresh reports %+v", report)
	}
	r.says("[]")
	r.Exec("n1", `INSERT INTO d VALUES (3)`)
	r.CaughtUp()
	if got := r.Text("n2", `SELECT string_agg(id::text, '' ORDER BY id) || (SELECT count(*) FROM pg_trigger) FROM d`); got != "1230" {
		t.Errorf("the rows of n2, and the number of its triggers: %s", got)
	}
}
