package rowsync

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/topology"
)

// writers is a mesh of three nodes with the table t.
type writers struct {
	pgtest.Lab
	nodes []Node
}

func newWriters(t *testing.T) writers {
	t.Helper()
	w := writers{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 3, Links: true, Schema: []string{
		`create table t (id serial primary key, v int, large text); alter table t alter large set storage external`,
	}})}
	for _, name := range w.Mesh.Names() {
		n := node(name, w.Mesh.Node(name).DSN())
		n.Authors = map[string]string{}
		for _, from := range w.Mesh.Names() {
			if from != name {
				const origin = `select 'pg_' || oid from pg_subscription where subname = $1`
				n.Authors[w.Text(name, origin, localpg.SubscriptionName(name, from))] = from
			}
		}
		w.nodes = append(w.nodes, n)
	}
	w.Exec("n1", `insert into t (v, large) select 0, repeat('x', 9000) from generate_series(1, 2)`)
	w.CaughtUp()
	return w
}

func (w writers) deliver(ctx context.Context) error {
	return errors.Join(w.Mesh.Heal(), w.Mesh.WaitCaughtUp(ctx))
}

func (w writers) repair(barrier func(context.Context) error) Report {
	w.Helper()
	o := Options{Repair: true, Winner: ByEvidence{Strict: true}, Rounds: 4, Barrier: barrier}
	o.Replicated = func(topology.TableName, []string) (bool, error) { return true, nil }
	r, err := Scan(w.Context(), w.nodes, []Spec{table("t")}, o)
	w.Must(err)
	return r
}

func (w writers) allHave(want string) {
	w.Helper()
	for _, n := range w.Mesh.Names() {
		if got := w.Text(n, `select string_agg(v::text, ' ' order by id) from t`); got != want {
			w.Errorf("%s has %s, want %s", n, got, want)
		}
	}
}

// At every reading, the next node has just written both rows. One also has a wrong value that no UPDATE carries.
func TestRowsThatAlwaysChangeHandsAreCompared(t *testing.T) {
	t.Parallel()
	w := newWriters(t)
	w.Exec("n2", `select pg_replication_origin_create('doctor'); select pg_replication_origin_session_setup('doctor');
		begin; update t set large = repeat('y', 9000) where id = 2; commit; select pg_replication_origin_session_reset()`)
	writes := 0
	handOn := func(ctx context.Context) error {
		err := w.deliver(ctx)
		next := w.Mesh.Names()[writes%3]
		w.Mesh.Isolate(next)
		writes++
		return errors.Join(err, w.Mesh.Exec(ctx, next, `update t set v = v + 1`))
	}
	w.Must(handOn(t.Context()))
	wantBrief(t, w.repair(handOn), "public.t [2] n1:1 n2:1 n3:1 unsettled")
	w.Must(w.deliver(t.Context()))
	w.allHave(fmt.Sprint(writes, writes))
}

// Rows that each node writes for itself are replaced all the time too, but not by replication.
func TestBusyRowsThatAreNotReplicatedAreNotEqual(t *testing.T) {
	t.Parallel()
	p := &linked{pair: newPair(t)} // its subscriptions are disabled
	p.both(`create table t (id int primary key, v float); insert into t values (1, random())`)
	write := func(context.Context) error {
		p.both(`update t set v = random()`)
		return nil
	}
	found, err := p.run(All(), Options{Barrier: write})
	if err != nil {
		t.Fatal(err)
	}
	wantBrief(t, found.Report, "public.t [1] n1:1 n2:1 unsettled")
}

// keepRecent starts the nodes' recent WAL here, and counts how often their whole histories are asked for.
func (w writers) keepRecent(slot string) *atomic.Int64 {
	var asked atomic.Int64
	whole := func(context.Context, topology.LSN) (evidence.Log, error) {
		asked.Add(1)
		return evidence.Log{}, errors.New("no history")
	}
	for i, n := range w.nodes {
		w.Exec(n.Name, `select pg_create_logical_replication_slot($1, 'pgoutput')`, slot)
		recent := func(ctx context.Context, from topology.LSN) (evidence.Log, error) {
			w.CaughtUp() // that flushes what was applied
			until, bad := topology.ParseLSN(w.Text(n.Name, `select pg_current_wal_flush_lsn()::text`))
			conn, err := pgconn.Connect(ctx, w.Mesh.Node(n.Name).DSN()+" replication=database")
			log := evidence.Log{From: from, Until: until, Since: func(topology.TableName) time.Time { return time.Time{} }}
			if err == nil {
				o := wal.StreamOptions{Node: n.Name, Slot: slot, Publications: []string{localpg.Publication}, Until: until}
				log.Stream, err = wal.OpenNext(ctx, conn, from, o)
			}
			return log, errors.Join(bad, err)
		}
		w.nodes[i].History = evidence.WithRecent(evidence.NewHistory(whole, n.Connect), recent)
	}
	return &asked
}

// conflict leaves n1 and n2 with each other's version, and only n3 with the last, which either might have followed.
func (w writers) conflict() {
	w.Mesh.Link("n1", "n2").Cut()
	w.Mesh.Link("n2", "n1").Cut()
	for i, n := range w.Mesh.Names() {
		w.Exec(n, `update t set v = $1`, i+1)
		w.CaughtUp("n1", "n3")
		w.CaughtUp("n2", "n3")
	}
	w.Must(w.deliver(w.Context()))
}

func TestAConflictNeedsOnlyTheRecentWAL(t *testing.T) {
	t.Parallel()
	w := newWriters(t)
	asked := w.keepRecent("early")
	w.conflict()
	if r := w.repair(w.deliver); r.Repaired != 2 || asked.Load() > 0 {
		t.Errorf("%d rows were repaired with %d whole histories, want 2 with none", r.Repaired, asked.Load())
	}
	w.allHave("3 3")

	w.conflict()
	asked = w.keepRecent("late")
	w.repair(w.deliver)
	if asked.Load() == 0 {
		t.Error("no whole history was read, although the recent WAL lacks the last write")
	}
}

// Another comparison has the repair origin on n2, and keeps it until it has got that on n1.
func TestTwoRepairsDoNotWaitForEachOther(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	w := newWriters(t)
	w.conflict()
	const origin = `('` + db.RepairPrefix + `n3');`
	const take = `select pg_replication_origin_session_setup` + origin
	const release = `select pg_replication_origin_session_reset()`
	other, err := w.nodes[1].Connect(t.Context())
	w.Must(err)
	defer other.Close(t.Context())
	w.Must(other.Exec(t.Context(), `select pg_replication_origin_create`+origin+take).Close())
	done := make(chan error, 1)
	go func() {
		_, err := Scan(t.Context(), w.nodes, []Spec{table("t")}, Options{Repair: true, Barrier: w.deliver})
		done <- err
	}()
	w.Eventually("n1 is repaired, and its origin is free", func() error {
		if w.Text("n1", `select min(v)::text from t`) != "3" {
			return errors.New("it is not repaired")
		}
		return w.Mesh.Exec(t.Context(), "n1", take+release)
	})
	w.Must(other.Exec(t.Context(), release).Close())
	w.Must(<-done)
	w.allHave("3 3")
}
