package history

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/grants"
	"healer/postgres/native"
	"healer/topology"
)

func TestStarts(t *testing.T) {
	t.Parallel()
	const now = 5 * farBytes
	lost := topology.Slot{Name: "lost", Kind: topology.SlotRecovery, Confirmed: 100}
	kept := topology.Slot{Name: "kept", Kind: topology.SlotHistory, Confirmed: farBytes}
	near := topology.Slot{Name: "near", Kind: topology.SlotRecovery, Confirmed: now - 10}
	all, earliest := []topology.Slot{lost, kept, near}, []start{{"kept", farBytes}, {"near", now - 10}}
	for name, c := range map[string]struct {
		slots []topology.Slot
		from  topology.LSN
		want  []start
	}{
		"the beginning":     {all, 0, earliest},
		"only a far slot":   {all[:1], 0, []start{{"lost", 100}}},
		"the nearest":       {all, now - 5, []start{{"near", now - 5}}},
		"far but asked for": {all[:2], 200, []start{{"lost", 200}, {"kept", farBytes}}},
		"no longer there":   {all, 50, earliest},
		"beyond the end":    {all, now + 1, earliest},
	} {
		if got := starts(topology.Trail{Readable: c.slots, Now: topology.Milestone{LSN: now}}, c.from); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// rig is a server whose peer is down, read with the least privileges.
type rig struct {
	*testing.T
	pg     *localpg.Server
	server *postgres.Server
	e      *engine.Engine
}

func newRig(t *testing.T, o localpg.ServerOptions) rig {
	t.Helper()
	r := rig{T: t, pg: pgtest.Server(t, o)}
	r.exec(grants.Script("least"))
	down, err := postgres.Open("n2", "postgres://"+pgtest.Addr(t)+"/app")
	r.try(err)
	t.Cleanup(down.Close)
	r.server, err = postgres.Open("n1", r.pg.DSN()+" user=least")
	r.try(err)
	t.Cleanup(r.server.Close)
	r.e = native.New(engine.Options{Servers: map[string]*postgres.Server{"n1": r.server, "n2": down}, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(r.e.Close)
	return r
}

func (r rig) try(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r rig) exec(statements ...string) {
	r.Helper()
	for _, sql := range statements {
		_, err := r.pg.Exec(r.Context(), sql)
		r.try(err)
	}
}

// keep begins the history.
func (r rig) keep() time.Time {
	r.try(r.e.CreateSeed(r.Context(), "n1", "n2"))
	r.try(r.e.CreateHistory(r.Context(), "n1"))
	trail, err := r.e.Trail(r.Context(), "n1")
	r.try(err)
	r.try(r.e.MarkHistory(r.Context(), "n1", trail.Now))
	return trail.Now.At
}

func (r rig) read(from topology.LSN) (log evidence.Log, inserts int) {
	r.Helper()
	log, err := Open(r.e, r.server, "n1")(r.Context(), from)
	r.try(err)
	for {
		m, err := log.Stream.Next(r.Context())
		if errors.Is(err, io.EOF) {
			r.try(log.Stream.Close(r.Context()))
			return log, inserts
		}
		r.try(err)
		if m.Raw[0] == 'I' {
			inserts++
		}
	}
}

func TestSince(t *testing.T) {
	t.Parallel()
	r := newRig(t, localpg.ServerOptions{})
	for _, name := range []string{"plain", "rewritten", "former", "added", "filtered", "appended", "young"} {
		r.exec("CREATE TABLE " + name + " (id int PRIMARY KEY, v int)")
	}
	r.exec("CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF root DEFAULT",
		"CREATE PUBLICATION mesh FOR TABLE plain, rewritten, former, leaf, filtered WHERE (id > 0)",
		"CREATE PUBLICATION narrow FOR TABLE plain (id)",
		"CREATE PUBLICATION roots FOR TABLE root WITH (publish_via_partition_root)",
		"CREATE PUBLICATION inserts FOR TABLE appended WITH (publish = 'insert')")
	marked := r.keep()
	r.exec("INSERT INTO plain VALUES (1); INSERT INTO rewritten VALUES (1); INSERT INTO added VALUES (1); INSERT INTO young VALUES (1)")
	before := time.Now()
	r.exec("ALTER TABLE rewritten ALTER v TYPE bigint", "ALTER TABLE former RENAME TO renamed", "TRUNCATE leaf",
		"ALTER PUBLICATION mesh ADD TABLE added", "CREATE PUBLICATION young FOR TABLE young")
	after := time.Now()

	log, inserts := r.read(0)
	if inserts != 2 {
		t.Errorf("%d inserts, want those of plain and rewritten", inserts)
	}
	want := func(first, last time.Time, tables ...string) {
		t.Helper()
		for _, name := range tables {
			if got := log.Since(topology.TableName{Schema: "public", Name: name}); got.Before(first) || got.After(last) {
				t.Errorf("%s since %v, want %v to %v", name, got, first, last)
			}
		}
	}
	want(marked, marked, "plain", "rewritten")
	want(before, after, "renamed", "added", "root")
	want(time.Time{}, time.Time{}, "former", "filtered", "appended", "leaf")
	if pgtest.Major(t) >= 18 {
		want(before, after, "young")
	} else {
		want(time.Time{}, time.Time{}, "young")
	}

	r.exec("INSERT INTO young VALUES (2)")
	_, inserts = r.read(log.Until)
	if inserts != 1 {
		t.Errorf("%d inserts after the young publication was made, want 1", inserts)
	}
}

// After a wraparound only the log dates a row. If each conflict of a backlog opened it, the backlog would grow faster than
// it is applied.
func TestDatingOpensTheLogOnlyForLaterWrites(t *testing.T) {
	t.Parallel()
	r, ctx := newRig(t, localpg.ServerOptions{Epoch: 1}), t.Context()
	r.exec("CREATE TABLE item (id int PRIMARY KEY, v int)", "GRANT SELECT ON item TO least", "CREATE PUBLICATION mesh FOR TABLE item")
	r.keep()
	r.exec("INSERT INTO item VALUES (1)", "BEGIN; SAVEPOINT s; INSERT INTO item VALUES (2); RELEASE s; COMMIT")
	conn, err := r.server.Session(ctx)
	r.try(err)
	defer postgres.Hangup(conn)
	r.try(db.Configure(ctx, conn, db.TextSettings()))
	authors, err := db.ReadAuthors(ctx, conn, "n1", nil)
	r.try(err)
	tab, err := schema.ReadTable(ctx, conn, topology.TableName{Schema: "public", Name: "item"})
	r.try(err)

	opened, key := 0, tab.KeyOn([]string{"id"})
	node := evidence.Node{Name: "n1", Conn: conn, History: evidence.NewHistory(func(ctx context.Context, from topology.LSN) (evidence.Log, error) {
		opened++
		return Open(r.e, r.server, "n1")(ctx, from)
	}, r.server.Session)}
	date := func(id string, wantOpened int) {
		t.Helper()
		var v conflict.Version
		keys := []keyset.Key{{id}}
		sql := "SELECT " + evidence.VersionOf("t.xmin", "NULL") + " FROM " + schema.JoinKeys(tab, key)
		r.try(evidence.ReadVersions(ctx, conn, authors, sql, schema.KeyArrays(keys), func(_ int, found conflict.Version) { v = found }))
		committed := v.Stamp
		r.try(node.Date(ctx, tab, key, keys, []*conflict.Version{&v}))
		if !v.Dated() || v.Stamp != committed || opened != wantOpened {
			t.Errorf("row %s is %+v after the log was opened %d times, want the stamp %v after %d", id, v, opened, committed, wantOpened)
		}
	}
	date("1", 1)
	date("2", 1)
	r.exec("UPDATE item SET v = 1 WHERE id = 2")
	date("1", 1)
	date("2", 2)
}
