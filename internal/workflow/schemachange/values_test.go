package schemachange_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// stallSchema has a table in which Healer's write of row 2500 waits for an advisory lock.
const stallSchema = `CREATE FUNCTION stalls(id int) RETURNS bool LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN
	IF id = 2500 AND current_setting('application_name') LIKE 'healer%' THEN PERFORM pg_advisory_xact_lock_shared(7); END IF; RETURN true; END $$;
CREATE TABLE big (id int PRIMARY KEY, v text, CHECK (stalls(id)))`

// stalledSQL waits until that happens, and is a client meanwhile. Then it ends Healer's session.
const stalledSQL = `SET statement_timeout = '1min';
DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted) LOOP PERFORM pg_sleep(0.02); END LOOP; END $$;
BEGIN; SET LOCAL lock_timeout = 1;
SELECT count(token), (SELECT count(*) FROM pg_locks WHERE relation = 'big'::regclass AND mode NOT IN ('AccessShareLock', 'RowExclusiveLock', 'ShareUpdateExclusiveLock')) FROM big;
UPDATE big SET v = 'meanwhile' WHERE id IN (1, 4000); UPDATE big SET id = -4001 WHERE id = 4001; DELETE FROM big WHERE id = 4002; INSERT INTO big VALUES (6000, 'new');
COMMIT;
SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted`

func TestClientsGoOnWhileAColumnIsFilled(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{stallSchema}})
	l.Exec("n1", `INSERT INTO big SELECT generate_series(1, 5000)`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE big ADD token uuid NOT NULL DEFAULT gen_random_uuid()`)
	const tokens = `SELECT md5(string_agg(token::text, '' ORDER BY abs(id))) FROM big WHERE id <= 5000 AND id <> 4002`
	want, file := l.Text("n1", tokens), l.Text("n2", `SELECT pg_relation_filenode('big')::text`)
	l.Exec("n3", `INSERT INTO big VALUES (7000, 'old shape'); UPDATE big SET v = 'old shape' WHERE id = 3`)

	client, err := l.Servers["n2"].Session(t.Context())
	l.Must(err)
	l.Must(client.Exec(t.Context(), `SET application_name = client; SET search_path = public; SELECT pg_advisory_lock(7)`).Close())
	done := make(chan error, 1)
	go func() {
		defer postgres.Hangup(client)
		got, err := client.Exec(t.Context(), stalledSQL).ReadAll()
		if err == nil {
			if row := fmt.Sprintf("%s", got[4].Rows[0]); row != "[2000 0]" && row != "[2001 0]" { // with the row of n3
				err = fmt.Errorf("the filled rows and the locks that stop clients are %s", row)
			}
		}
		done <- err
	}()
	l.killedAfter(planner.StepSchema)
	l.Must(<-done)

	l.Log("the next deployment finds the column half filled")
	l.plans()
	l.Exec("n1", `ALTER TABLE big RENAME token TO code`)
	l.synced()
	l.all(strings.ReplaceAll(tokens, "token", "code"), "("+want+")")
	l.all(`SELECT id, v FROM big WHERE v IS NOT NULL`, `(1,meanwhile)(3,"old shape")(4000,meanwhile)(6000,new)(7000,"old shape")`)
	l.all(`TABLE big`, "")
	l.all(`SELECT tgname FROM pg_trigger UNION SELECT nspname FROM pg_namespace WHERE nspname ~ 'healer'`, "none")
	if now := l.Text("n2", `SELECT pg_relation_filenode('big')::text`); now != file {
		t.Error("the table was rewritten")
	}
}

// killedAfter runs the first plan until a step of that kind has ended on all nodes.
func (l *lab) killedAfter(kind planner.StepKind) {
	l.Helper()
	plans, obs := l.plans()
	l.killAfter(kind, plans[0], obs)
}

func (l *lab) killAfter(kind planner.StepKind, p schemachange.Planned, obs topology.Observation) {
	l.Helper()
	l.failpoint = func(_ executor.At, s planner.Step) error {
		if s.Kind != kind && s.Kind != planner.StepReserve {
			return errors.New("killed")
		}
		return nil
	}
	if out := l.run(p, obs); out.Err == nil || errors.Is(out.Err, context.DeadlineExceeded) {
		l.Fatalf("the run has ended with %v", out.Err)
	}
	l.failpoint = nil
}

func TestNewNumberedColumns(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE p (at date, "k""" text COLLATE "POSIX", PRIMARY KEY (at, "k""")) PARTITION BY RANGE (at);
		CREATE TABLE p1 PARTITION OF p DEFAULT; CREATE TABLE empty (id int PRIMARY KEY)`}})
	l.Exec("n1", `INSERT INTO p SELECT '2020-01-01', 'a\''' || i FROM generate_series(1, 3) i`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE p ADD s serial; ALTER TABLE empty ADD r float8 NOT NULL DEFAULT random(), ADD n int GENERATED ALWAYS AS IDENTITY UNIQUE`)
	l.Exec("n2", `INSERT INTO p VALUES ('2021-01-01', 'old shape'); INSERT INTO empty VALUES (1)`)
	l.Exec("n3", `INSERT INTO empty VALUES (2)`)
	l.CaughtUp("n2", "n3")
	l.killedAfter(planner.StepSchema)
	l.Exec("n3", `INSERT INTO p VALUES ('2022-01-01', 'new shape'); INSERT INTO empty VALUES (3)`)
	l.synced()
	l.all(`SELECT s FROM p WHERE at = '2020-01-01'`, "(1)(2)(3)")
	l.all(`SELECT count(DISTINCT s), (SELECT count(DISTINCT n) FROM empty WHERE n > 0) FROM p`, "(5,3)")
	l.all(`TABLE p`, "")
	l.all(`TABLE empty`, "")
}

// The UPDATEs of the migration wait behind a disabled subscription, while clients write on a node that has the columns.
func TestClientsEraseNoBackfill(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"p"}, Schema: []string{`CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
		CREATE TABLE p1 PARTITION OF p DEFAULT; CREATE TABLE own (id int PRIMARY KEY); INSERT INTO own VALUES (1)`}})
	l.Exec("n1", `INSERT INTO p SELECT generate_series(1, 4)`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE p ADD a int, ADD b text DEFAULT 'it''s'; ALTER TABLE p ALTER a SET DEFAULT 5; ALTER TABLE own ADD a int; UPDATE own SET a = 1;
		UPDATE p SET a = id * 100, b = nullif('b' || id, 'b2') WHERE id < 4`)
	plans, obs := l.plans()
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n1", false))
	l.killAfter(planner.StepSchema, plans[0], obs)

	marks, err := agreed.Marks(t.Context(), l.Servers["n2"])
	l.Must(err)
	if slices.ContainsFunc(marks, func(m mark.Schema) bool { return m.Column == 4 }) {
		t.Errorf("the values of b are to be copied once more: %v", marks)
	}
	l.Exec("n2", `UPDATE p SET v = 'meanwhile' WHERE id <> 3`)
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n1", true))
	l.synced()
	l.all(`SELECT id, a, b FROM p`, `(1,100,b1)(2,200,)(3,300,b3)(4,,it's)`)
	if got := l.Text("n2", `SELECT own::text FROM own`); got != "(1,)" {
		t.Errorf("a table that is not replicated has %s on n2", got)
	}
}

func TestSurvivorPassesValuesOn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	l.Exec("n1", `INSERT INTO t VALUES (1, 'a')`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE t ADD r float8 NOT NULL DEFAULT random()`)
	want := l.Text("n1", `SELECT t::text FROM t`)
	l.away = []string{"n3"}
	l.Must(l.sync())
	l.away = []string{"n1"}
	l.Must(l.sync())
	if got := l.Text("n3", `SELECT t::text FROM t`); got != want {
		t.Errorf("n3 has %s, want %s", got, want)
	}
}

func TestCastsLoseNothing(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, price numeric(8, 2), whole numeric, flag int, doc json)`}})
	l.Exec("n1", `INSERT INTO a VALUES (1, 12.34, 987654, 1, '{"a": "twice", "a": 1}'), (2, 2.50, 2, 0, NULL)`)
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE a ALTER price TYPE int USING price * 100, ALTER whole TYPE int, ALTER flag TYPE bool USING flag > 0, ALTER doc TYPE jsonb`)
	l.Exec("n2", `INSERT INTO a VALUES (3, 7.60, 3, 5); UPDATE a SET price = 9.10 WHERE id = 2`)

	l.killedAfter(planner.StepSchema)
	if saved := l.saved(); !strings.Contains(saved, "12.34") || strings.Contains(saved, "987654") || !strings.Contains(saved, "twice") {
		t.Errorf("want the prices and documents saved, and not what its new type keeps: %.2000s", saved)
	}

	l.Log("rows of the old shape are named, also where the new type cannot read them")
	l.fails("column price of public.a while other nodes were writing to the table; unconverted values may remain in the rows with (id) = (2) (3)")
	l.all(`SELECT price, whole, flag FROM a WHERE id = 1`, "(1234,987654,t)")
	l.all(`TABLE a`, "")
}
