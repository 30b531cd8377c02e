package constraints_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/integrity"
	"healer/internal/health/constraints"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/native"
	"healer/topology"
)

// rig watches n1.
type rig struct {
	pgtest.Lab

	engine  *engine.Engine
	servers map[string]*postgres.Server
	saved   []integrity.Breach
	// said has the findings of each round.
	said chan string
	// barriers counts those that the watch has begun. held, if it is set, is called at each.
	barriers atomic.Int64
	held     atomic.Pointer[func(n int64)]
	// between, if it is set, is called by the watch after each round.
	between atomic.Pointer[func()]
}

func newRig(t *testing.T) *rig {
	r := &rig{servers: map[string]*postgres.Server{}, Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{
		`CREATE TABLE users (id int PRIMARY KEY); CREATE TABLE orders (id int PRIMARY KEY, who int REFERENCES users); INSERT INTO users VALUES (1), (2)`,
	}})}
	for _, n := range r.Mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		r.Must(err)
		t.Cleanup(s.Close)
		r.servers[n.Name()] = s
	}
	r.engine = native.New(engine.Options{Servers: r.servers, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(r.engine.Close)
	return r
}

// counting is the engine with the rig's barriers.
type counting struct {
	*engine.Engine
	rig *rig
}

func (c counting) Barrier(ctx context.Context, links []engine.Pair) error {
	if n, held := c.rig.barriers.Add(1), c.rig.held.Load(); held != nil {
		(*held)(n)
	}
	return c.Engine.Barrier(ctx, links)
}

func (r *rig) start(followed bool) (_ *constraints.Watch, stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	nodes := mesh.New(counting{r.engine, r}, r.servers)
	r.said = make(chan string, 10_000)
	w := constraints.New(constraints.Options{
		Server: r.servers["n1"], Interval: 100 * time.Millisecond, Log: slog.New(slog.NewTextHandler(r.Output(), nil)),
		Note:       func(string, error) {},
		Mesh:       func() (*mesh.Group, bool) { return nodes.Group(nodes.Observe(ctx)), true },
		Replicated: func(ctx context.Context) ([]topology.TableName, error) { return r.engine.Received(ctx, "n1") },
		Followed:   func(topology.TableName) bool { return followed },
		Saved:      r.saved, Save: func(now []integrity.Breach) { r.saved = now },
		Report: func(found []topology.Finding) {
			if between := r.between.Load(); between != nil {
				(*between)()
			}
			r.said <- fmt.Sprint(found)
		},
	})
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	r.Cleanup(stop)
	return w, stop
}

// says returns the first findings that have these words.
func (r *rig) says(words string) (said string) {
	r.Helper()
	for limit := time.After(pgtest.Patience); !strings.Contains(said, words); {
		select {
		case said = <-r.said:
		case <-limit:
			r.Fatalf("the findings lack %s: %s", words, said)
		}
	}
	return said
}

// race deletes a user on n1 while n2 takes orders of that user.
func (r *rig) race(user, orders int) {
	r.Must(r.Mesh.Follow(r.Context(), "n1", "n2", false))
	r.Exec("n2", `INSERT INTO orders SELECT $1::int * 100 + i, $1 FROM generate_series(1, $2::int) i`, user, orders)
	r.Exec("n1", `DELETE FROM users WHERE id = $1`, user)
	r.Must(r.Mesh.Follow(r.Context(), "n1", "n2", true))
}

func TestOrphansAreReportedUntilTheyAreMended(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	r := newRig(t)
	_, stop := r.start(false)
	r.Eventually("the first sweep begins", func() error {
		if r.barriers.Load() < 2 {
			return fmt.Errorf("%d barriers", r.barriers.Load())
		}
		return nil
	})
	r.race(1, 30)
	r.says("(id)=(101) with (who)=(1); (id)=(102) with (who)=(1); (id)=(103) with (who)=(1); and more")
	stop()
	if len(r.saved) != 1 || !r.saved[0].More {
		t.Fatalf("saved is %+v", r.saved)
	}

	w, _ := r.start(true)
	if said := <-r.said; !strings.Contains(said, "(id)=(101)") {
		t.Errorf("after a restart the first findings are %s", said)
	}
	r.Exec("n2", `DELETE FROM orders WHERE id < 130`)
	r.says("(id)=(130) with (who)=(1)")
	r.Exec("n2", `INSERT INTO users VALUES (1)`)
	r.says("[]")

	r.race(2, 1)
	w.Written(bykey.RowSet{Table: topology.TableName{Schema: "public", Name: "users"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"2"}}})
	r.says("(id)=(201) with (who)=(2)")
}

// A sweep takes several rounds, and in each a parent is deleted: so another sweep is always due.
func TestABreachEndsOnABusyTable(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	r := newRig(t)
	r.Exec("n1", `ALTER TABLE orders SET (fillfactor = 10); INSERT INTO orders SELECT -i, 2 FROM generate_series(1, 50000) i; INSERT INTO users VALUES (3)`)
	r.CaughtUp()
	r.race(1, 30)
	w, _ := r.start(false)
	r.says("and more")
	r.between.Store(new(func() {
		const write = `INSERT INTO users VALUES (9); DELETE FROM users WHERE id = 9; SELECT pg_stat_force_next_flush()`
		if err := r.Mesh.Exec(r.Context(), "n1", write); err != nil && r.Context().Err() == nil {
			r.Error(err)
		}
		w.SpendCredit()
	}))
	r.Exec("n1", `DELETE FROM orders WHERE id BETWEEN 101 AND 129`)
	for said := ""; !strings.Contains(said, "(id)=(130)"); {
		said = r.says("[")
		if said == "[]" {
			t.Fatal("the finding has ended with an orphan left")
		}
	}
	r.race(3, 30)
	r.says("and more")
	r.Exec("n1", `DELETE FROM orders WHERE id > 0`)
	r.says("[]")
}

// The first two barriers precede the search, and the third the confirmation.
func TestAParentOnItsWayIsNotMissing(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	r := newRig(t)
	r.Exec("n1", `SET LOCAL session_replication_role = replica; INSERT INTO orders VALUES (1, 8), (2, 9)`)
	r.held.Store(new(func(n int64) {
		if n == 3 {
			if err := r.Mesh.Exec(r.Context(), "n2", `INSERT INTO users VALUES (8)`); err != nil {
				r.Error(err)
			}
		}
	}))
	r.start(false)
	if said := r.says("(id)=(2) with (who)=(9)"); strings.Contains(said, "(who)=(8)") {
		t.Error(said)
	}
}
