package schemachange_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
)

func TestNewTablesAreReplicated(t *testing.T) {
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	l.Exec("n1", `INSERT INTO t VALUES (1, 'a');
		CREATE TABLE "Re""views" (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY UNIQUE, t int REFERENCES t); INSERT INTO "Re""views" (t) VALUES (1), (1);
		CREATE TABLE log (what text); INSERT INTO log VALUES ('x'), ('x'), ('y')`)
	l.synced()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `INSERT INTO "Re""views" (t) VALUES (NULL), (NULL)`)
	}
	l.Exec("n2", `UPDATE log SET what = 'z' WHERE what = 'y'`)
	l.all(`SELECT count(DISTINCT id), count(DISTINCT n), count(t) FROM "Re""views"`, "(8,8,2)")
	l.all(`TABLE log`, "(x)(x)(z)")
}

func TestChangesInFlightArrive(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, name text NOT NULL, price int); CREATE TABLE old (id int PRIMARY KEY)`}})
	l.Exec("n1", `INSERT INTO a VALUES (1, 'one', 1)`)
	l.CaughtUp()

	l.Log("a rename, and a NOT NULL column without a default")
	l.Exec("n1", `ALTER TABLE a RENAME name TO title; ALTER TABLE a RENAME TO b; ALTER TABLE b ADD state text NOT NULL DEFAULT 'new';
		ALTER TABLE b ALTER state DROP DEFAULT; INSERT INTO b VALUES (2, 'two', 2, 'paid')`)
	l.Exec("n2", `INSERT INTO a VALUES (3, 'three', 3); UPDATE a SET name = 'uno' WHERE id = 1`)
	l.synced()
	l.all(`TABLE b`, "(1,uno,1,new)(2,two,2,paid)(3,three,3,new)")

	l.Log("computed values")
	l.Exec("n1", `ALTER TABLE b ADD token uuid NOT NULL DEFAULT gen_random_uuid(), ALTER price TYPE bigint USING price * 100`)
	tokens := l.Text("n1", `SELECT string_agg('(' || token || ')', '' ORDER BY token::text) FROM b`)
	l.Exec("n3", `INSERT INTO b VALUES (4, 'four', 0, 'new')`)
	l.fails("in the rows with (id) = (4) (check")
	l.accept()
	l.all(`SELECT price FROM b`, "(0)(100)(200)(300)")
	l.all(`SELECT token FROM b WHERE id < 4`, tokens)
	l.all(`TABLE b`, "")
}

func TestDataMigration(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, name text NOT NULL, n int); CREATE TABLE old (id int PRIMARY KEY)`}})
	l.Exec("n1", `INSERT INTO a VALUES (1, 'one', 1); INSERT INTO old VALUES (7)`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE a ADD title text, ADD m text`)
	l.Exec("n1", `UPDATE a SET title = upper(name), m = n || 'x'; CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new TABLE old`)
	l.Exec("n1", `ALTER TABLE a DROP name, DROP n; ALTER TABLE a RENAME m TO n; DROP TABLE old; INSERT INTO a VALUES (2, 'TWO', '2x')`)
	l.Exec("n2", `INSERT INTO a VALUES (3, 'three', 3); INSERT INTO old VALUES (8)`)
	l.fails("in the rows with (id) = (3) (check")
	l.accept()
	l.all(`TABLE a`, "(1,ONE,1x)(2,TWO,2x)(3,,)")
	l.all(`TABLE new`, "(7)")
	if saved, err := os.ReadDir(l.Repairs.Store().Dir); err != nil || len(saved) == 0 {
		t.Errorf("saved are %v: %v", saved, err)
	}
}

// Each run ends after one step more than the last, and nothing of it is remembered.
func TestKilledAfterEachStep(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	l.Exec("n1", `INSERT INTO t VALUES (1, 'a')`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE t RENAME v TO w; ALTER TABLE t ADD r float8 NOT NULL DEFAULT random(); CREATE INDEX ON t (w);
		CREATE TABLE u (id serial PRIMARY KEY); INSERT INTO u DEFAULT VALUES`)
	l.Exec("n3", `INSERT INTO t VALUES (2, 'b')`)
	for _, kind := range []planner.StepKind{planner.StepReserve, planner.StepSchema, planner.StepCatchUp, planner.StepCopy, planner.StepValues, planner.StepBuild} {
		l.failpoint = func(at executor.At, s planner.Step) error {
			if at == executor.AfterApply && s.Kind == kind {
				return errors.New("killed")
			}
			return nil
		}
		l.fails("killed")
	}
	l.failpoint = nil
	l.synced()
	l.Exec("n2", `INSERT INTO u DEFAULT VALUES`)
	l.Exec("n3", `INSERT INTO u DEFAULT VALUES`)
	l.all(`SELECT count(*) FROM u`, "(3)")
	l.all(`SELECT id, w FROM t`, "(1,a)(2,b)")
	l.all(`TABLE t`, "")
}

func TestNodeThatWasAway(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	l.Must(l.Mesh.Node("n3").Stop(t.Context(), localpg.Fast))
	l.away = []string{"n3"}
	l.Exec("n1", `ALTER TABLE t ADD n int; CREATE TABLE u (id serial PRIMARY KEY); INSERT INTO u DEFAULT VALUES; INSERT INTO t VALUES (1, 'a', 1)`)
	l.Must(l.sync())
	l.Exec("n2", `ALTER TABLE t RENAME n TO m; ALTER TABLE t RENAME v TO w; INSERT INTO u DEFAULT VALUES`)
	l.Must(l.sync())

	l.Must(l.Mesh.Node("n3").Start(t.Context()))
	l.away = nil
	l.Exec("n3", `INSERT INTO t VALUES (3, 'c')`)
	l.synced()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `INSERT INTO u DEFAULT VALUES`)
	}
	l.all(`SELECT id, w, m FROM t`, "(1,a,1)(3,c,)")
	l.all(`SELECT count(*) FROM u`, "(5)")
}

// Nothing but its own transactions shows here that the node has gone back.
func TestRestoredNodeIsNoAuthor(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	n3, backup := l.Mesh.Node("n3"), filepath.Join(t.TempDir(), "backup")
	l.Must(n3.Stop(t.Context(), localpg.Fast), n3.SaveData(backup), n3.Start(t.Context()))
	l.Exec("n1", `CREATE VIEW seen AS TABLE t; CREATE INDEX later ON t (v)`)
	l.synced()
	l.Must(n3.Stop(t.Context(), localpg.Fast), n3.LoadData(backup), n3.Start(t.Context()))
	for range 100 {
		l.Exec("n3", `SELECT pg_current_xact_id()`)
	}
	l.synced()
	for _, n := range l.Mesh.Names() {
		if got := l.Text(n, `SELECT concat(to_regclass('seen'), to_regclass('later'))`); got != "seenlater" {
			t.Errorf("%s has %q", n, got)
		}
	}
}
