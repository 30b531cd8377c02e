package dropped_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/dropped"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/saved"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/topology"
)

var errHeld = errors.New("held")

type keeper struct {
	*saved.Writer
	room     int64
	approved bool
}

func (k *keeper) Save(_ context.Context, versions []gate.Saved) error { return k.Writer.Save(versions) }

func (k *keeper) Room() (int64, error) { return k.room, nil }

func (k *keeper) AdmitUnsaved(_, _ string) error {
	if k.approved {
		return nil
	}
	return errHeld
}

type session struct {
	t *testing.T
	*pgconn.PgConn
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func open(t *testing.T, server *localpg.Server, name, schema string) session {
	t.Helper()
	must(0, server.CreateDatabase(t.Context(), name))(t)
	s := session{t, must(pgconn.Connect(t.Context(), server.DSNFor(name)))(t)}
	t.Cleanup(func() { _ = s.Close(t.Context()) })
	s.run(schema)
	return s
}

// run returns the first value of the last statement.
func (s session) run(sql string) string {
	s.t.Helper()
	results := must(s.Exec(s.t.Context(), sql).ReadAll())(s.t)
	if n := len(results); n > 0 && len(results[n-1].Rows) > 0 {
		return string(results[n-1].Rows[0][0])
	}
	return ""
}

func (s session) read() *catalog.Snapshot {
	return must(catalog.Read(s.t.Context(), s.PgConn, nil))(s.t)
}

func (s session) apply(changes []ddl.Change, stage ddl.Stage) {
	s.t.Helper()
	for _, c := range changes {
		for _, sql := range c.SQL {
			if c.Stage == stage {
				s.run(sql)
			}
		}
	}
}

const schema = `CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE users (id int PRIMARY KEY, "a ""b" text, doc json, n int NOT NULL DEFAULT 7); CREATE INDEX ON users ("a ""b");
CREATE TABLE notes (id serial PRIMARY KEY, author int REFERENCES users, m mood, twice int GENERATED ALWAYS AS (id * 2) STORED); GRANT SELECT ON notes TO PUBLIC;
CREATE INDEX ON notes (author); CREATE INDEX ON notes (m);
CREATE TABLE log (at int, line text); CREATE TABLE p (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, s text) PARTITION BY RANGE (id);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (9); CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (9) TO (99);
INSERT INTO users VALUES (1, E'x,"y"\n\\.\n', '{}', 1), (2, '', NULL, 2), (3, NULL, '[]', 3); INSERT INTO notes (author, m) VALUES (1, 'ok'), (2, NULL);
INSERT INTO log VALUES (1, 'a'), (1, 'a'), (2, NULL); INSERT INTO p (s) SELECT 'row' FROM generate_series(1, 12)`

const rows = `SELECT concat((SELECT array_agg(to_jsonb(t) ORDER BY id) FROM public.users t), (SELECT array_agg(t ORDER BY id) FROM public.notes t),
	(SELECT array_agg(to_jsonb(t) ORDER BY at) FROM public.log t), (SELECT array_agg(to_jsonb(t) ORDER BY id) FROM public.p t))`

func TestDropIsUndone(t *testing.T) {
	pgtest.Exhaustive(t)
	server := pgtest.Server(t, localpg.ServerOptions{})
	for i, c := range []struct{ drop, meanwhile, then string }{
		{"DROP TABLE notes, log; DROP TYPE mood", "UPDATE public.notes SET m = 'ok'; INSERT INTO public.log VALUES (3, 'late')", "INSERT INTO public.notes DEFAULT VALUES"},
		{`ALTER TABLE users DROP "a ""b", DROP doc, DROP n; ALTER TABLE log DROP line; ALTER TABLE p DROP s`, "UPDATE public.users SET n = 9 WHERE id = 2", ""},
		{"DROP TABLE notes, users", "", ""},
		{"DROP TABLE p1", "", ""},
		{"DROP TABLE p", "", "INSERT INTO public.p DEFAULT VALUES"},
	} {
		t.Run(c.drop, func(t *testing.T) {
			author, node := open(t, server, "a"+strconv.Itoa(i), schema), open(t, server, "b"+strconv.Itoa(i), schema)
			a, b := ddl.Side{Was: author.read()}, ddl.Side{Was: node.read()}
			author.run(c.drop)
			a.Now, b.Now = author.read(), b.Was
			must(0, db.Configure(t.Context(), node.PgConn, ddl.Settings()))(t)
			node.apply(ddl.Plan(a, b), ddl.Shape)
			b.Now = node.read()
			changes := ddl.Plan(a, b)

			store := &saved.Store{Dir: t.TempDir(), Keep: time.Hour, MaxBytes: 1 << 30}
			k := &keeper{Writer: store.Writer(topology.Repair{}), room: 100}
			if _, err := dropped.Save(t.Context(), node.PgConn, k, "n2", b, changes); !errors.Is(err, errHeld) || k.Saved() != nil {
				t.Fatalf("without room: %v, saved %v", err, k.Saved())
			}
			k.room = 1 << 20
			saving := must(dropped.Save(t.Context(), node.PgConn, k, "n2", b, changes))(t)
			node.run(c.meanwhile)
			want := node.run(rows)
			node.run("BEGIN")
			must(0, saving.Finish(t.Context(), node.PgConn))(t)
			node.apply(changes, ddl.Drop)
			node.run("COMMIT")

			file := must(saved.Open(store.Dir, k.Saved().ID))(t)
			tables := slices.SortedFunc(maps.Keys(file.Tables), topology.TableName.Compare)
			for again := range 2 {
				dry := must(dropped.Restore(t.Context(), node.PgConn, file, tables, true))(t)
				for i, r := range must(dropped.Restore(t.Context(), node.PgConn, file, tables, false))(t) {
					if !slices.Equal(dry[i].SQL, r.SQL) || len(dry[i].Lacks) > 0 {
						t.Errorf("the dry run has\n%+v, the undo\n%+v", dry[i], r)
					}
					if len(r.Lacks) > 0 || again == 1 && r.Rows+int64(len(r.SQL)) > 0 {
						t.Errorf("restored %+v", r)
					}
				}
				if got := node.run(rows); got != want {
					t.Errorf("rows are\n%s, want\n%s", got, want)
				}
			}
			for _, d := range ddl.Differences(map[string]*catalog.Snapshot{"before": b.Was, "after": node.read()}) {
				t.Errorf("%s is missing on %v, or differs in %v", d.Object, d.Missing, d.Aspects)
			}
			node.run(c.then) // the sequence is past the rows
		})
	}
}

func TestUnseenPartitionIsNotDropped(t *testing.T) {
	pgtest.Exhaustive(t)
	node := open(t, pgtest.Server(t, localpg.ServerOptions{}), "b", schema)
	must(0, db.Configure(t.Context(), node.PgConn, ddl.Settings()))(t)
	k := &keeper{Writer: (&saved.Store{Dir: t.TempDir(), Keep: time.Hour, MaxBytes: 1 << 30}).Writer(topology.Repair{}), room: 1 << 20}
	save := func(local ...string) (*dropped.Saving, error) {
		now := node.read().Without(local)
		b := ddl.Side{Was: now, Now: now}
		return dropped.Save(t.Context(), node.PgConn, k, "n2", b, ddl.Plan(ddl.Side{Was: now, Now: now.Without([]string{"public.p*"})}, b))
	}
	if _, err := save("public.p2"); err == nil || !strings.Contains(err.Error(), "partition public.p2") {
		t.Errorf("with a local partition: %v", err)
	}
	saving := must(save())(t)
	node.run("CREATE TABLE public.p3 PARTITION OF public.p DEFAULT")
	node.run("BEGIN")
	if err := saving.Finish(t.Context(), node.PgConn); err == nil || !strings.Contains(err.Error(), "partition public.p3") {
		t.Errorf("with a new partition: %v", err)
	}
}

func TestRowsOfAnExtensionWaitForApproval(t *testing.T) {
	pgtest.Exhaustive(t)
	node := open(t, pgtest.Server(t, localpg.ServerOptions{}), "b", `CREATE EXTENSION citext; CREATE TABLE "Its" (id int); ALTER EXTENSION citext ADD TABLE "Its"`)
	now, k := node.read(), &keeper{}
	b := ddl.Side{Was: now, Now: now}
	changes := ddl.Plan(ddl.Side{Was: now, Now: now.Without([]string{"citext"})}, b)
	saving := must(dropped.Save(t.Context(), node.PgConn, k, "n2", b, changes))(t)
	node.run(`INSERT INTO "Its" VALUES (1)`)
	if _, err := dropped.Save(t.Context(), node.PgConn, k, "n2", b, changes); !errors.Is(err, errHeld) {
		t.Errorf("with a row: %v", err)
	}
	node.run("BEGIN")
	if err := saving.Finish(t.Context(), node.PgConn); !errors.Is(err, errHeld) {
		t.Errorf("with a row that was written meanwhile: %v", err)
	}
	k.approved = true
	must(0, saving.Finish(t.Context(), node.PgConn))(t)
}
