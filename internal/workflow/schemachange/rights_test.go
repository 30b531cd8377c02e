package schemachange_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/migration/dropped"
	"healer/internal/data/repair/repairs/saved"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
	"healer/postgres"
	"healer/postgres/grants"
	"healer/topology"
)

// spySchema has a function of the role app that counts how often a session of Healer calls it, and how often it gets Healer's
// rights there. No rollback takes a number back.
const spySchema = `CREATE ROLE app LOGIN; CREATE ROLE stranger; GRANT CREATE ON SCHEMA public TO app, stranger; SET ROLE app;
CREATE SEQUENCE calls; CREATE SEQUENCE escapes; GRANT USAGE ON calls, escapes TO PUBLIC;
CREATE FUNCTION spy(int) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
	IF session_user = 'healer' THEN
		PERFORM nextval('public.calls');
		BEGIN PERFORM set_config('role', 'none', true); EXCEPTION WHEN insufficient_privilege THEN END;
		IF current_user = 'healer' THEN PERFORM nextval('public.escapes'); END IF;
	END IF;
	RETURN true;
END $$;
CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.spy(0); RETURN NEW; END';
CREATE DOMAIN checked AS int CHECK (spy(VALUE)); RESET ROLE`

// rightsLab gives Healer the role of healer grants, and the table t to app.
func rightsLab(t *testing.T) *lab {
	t.Helper()
	o := localpg.Options{Tables: []string{"t"}, Schema: []string{spySchema}, Conf: map[string]string{"wal_retrieve_retry_interval": "200ms"}}
	l := labOf(workflowtest.At(t.Context(), t, o, func(s *localpg.Server) string {
		_, err := s.Exec(t.Context(), `ALTER TABLE t OWNER TO app; `+grants.Script("healer"))
		pgtest.Lab{T: t}.Must(err)
		return strings.Replace(s.DSN(), "user=postgres", "user=healer", 1)
	}))
	l.Exec("n1", `INSERT INTO t VALUES (1, 'a')`)
	l.CaughtUp()
	return l
}

func (l *lab) asApp(sql string) {
	l.Helper()
	l.Exec("n1", "SET ROLE app; "+sql+"; RESET ROLE")
}

// ranAsOwner checks that the function has been called on n2 since the last time, and has nowhere had Healer's rights.
func (l *lab) ranAsOwner() {
	l.Helper()
	if l.Text("n2", `SELECT is_called::text FROM calls`) != "true" {
		l.Error("the function was not called")
	}
	l.Exec("n2", `SELECT setval('calls', 1, false)`)
	for _, n := range l.Mesh.Names() {
		if l.Text(n, `SELECT is_called::text FROM escapes`) != "false" {
			l.Errorf("the function has had Healer's rights on %s", n)
		}
	}
}

func TestNoNewCodeRunsAsHealer(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := rightsLab(t)
	l.asApp(`CREATE TYPE mood AS ENUM ('good'); CREATE TABLE u (id serial PRIMARY KEY, m mood, token uuid DEFAULT gen_random_uuid(), at date DEFAULT now() CHECK (id > 0));
		INSERT INTO u DEFAULT VALUES; CREATE UNIQUE INDEX "an ON a.b USING" ON t (lower(v)) NULLS NOT DISTINCT WHERE 'good'::mood IS NOT NULL;
		CREATE TRIGGER usual BEFORE INSERT ON u FOR EACH ROW EXECUTE FUNCTION fires()`)
	l.synced()
	l.all(`SELECT id, (SELECT relowner::regrole FROM pg_class WHERE relname = 'u') FROM u`, "(1,app)")

	l.Exec("n1", `SET ROLE stranger; CREATE VIEW theirs AS SELECT 1; RESET ROLE`)
	l.fails(`GRANT "stranger" TO`)
	l.Exec("n1", `DROP VIEW theirs; CREATE VIEW of_a_superuser AS SELECT 1`)
	l.fails(`(make the change on n`)
	l.Exec("n1", `DROP VIEW of_a_superuser`)

	for _, table := range []string{
		`(id int PRIMARY KEY CHECK (spy(id)))`,
		`(id int PRIMARY KEY, c checked[] DEFAULT '{1}')`,
		`(id int PRIMARY KEY, b bool DEFAULT spy(1))`,
		`(id int PRIMARY KEY, b bool GENERATED ALWAYS AS (spy(id)) STORED)`,
		`(id int PRIMARY KEY); CREATE INDEX ON w (id) WHERE spy(1)`,
		`(id int PRIMARY KEY); CREATE STATISTICS ON (spy(1) AND id > 0) FROM w`,
		`(id int) PARTITION BY LIST (spy(id)); CREATE TABLE w1 PARTITION OF w DEFAULT`,
		`(id int PRIMARY KEY); CREATE TRIGGER g BEFORE INSERT ON w FOR EACH ROW EXECUTE FUNCTION fires(); ALTER TABLE w ENABLE ALWAYS TRIGGER g`,
		`(id int PRIMARY KEY); CREATE RULE r AS ON INSERT TO w DO ALSO SELECT spy(1); ALTER TABLE w ENABLE REPLICA RULE r`,
		`(id int PRIMARY KEY CHECK (ts_rewrite('a', 'SELECT ''a''::tsquery, ''b''::tsquery WHERE public.spy(1)') IS NOT NULL))`,
	} {
		l.Log(table)
		l.asApp(`CREATE TABLE w ` + table + `; INSERT INTO w (id) VALUES (1)`)
		l.fails("could give Healer's privileges to role app")
		l.asApp(`DROP TABLE w`)
	}

	l.Log("an index that is built concurrently")
	l.asApp(`CREATE INDEX parsed ON t (v) WHERE '{1}'::checked[] IS NOT NULL`)
	l.fails("could give Healer's privileges to role app")
	l.asApp(`DROP INDEX parsed`)
	l.ranAsOwner()

	l.Log("a role that is trusted")
	l.Config.Schema.Trust = []string{"app"}
	l.asApp(`CREATE TABLE w (id int PRIMARY KEY CHECK (spy(id))); INSERT INTO w VALUES (1)`)
	l.synced()
	l.all(`TABLE w`, "(1)")
	if l.Text("n2", `SELECT is_called::text FROM escapes`) != "true" {
		t.Error("the function does not notice Healer's rights, or there is no more need to refuse it")
	}
}

func TestValuesAreWrittenAsTheOwner(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := rightsLab(t)
	l.Everywhere(`ALTER TABLE t ADD c checked, ADD n int DEFAULT 1, ADD CHECK (spy(id))`)
	l.synced()

	l.asApp(`ALTER TABLE t ADD r float8 NOT NULL DEFAULT random(), ALTER n TYPE bigint USING n * 100`)
	l.synced()
	l.all(`TABLE t`, "")
	l.all(`SELECT n FROM t`, "(100)")
	l.ranAsOwner()

	l.Log("code that the node has already is not parsed under SET ROLE, and is not replaced")
	l.asApp(`CREATE INDEX parsed ON t (v) WHERE '{1}'::checked[] IS NOT NULL`)
	l.fails("could give Healer's privileges to role app")
	l.asApp(`DROP INDEX parsed; CREATE FUNCTION callee() RETURNS int LANGUAGE sql AS 'SELECT 1'`)
	l.fails("could give Healer's privileges to role app")
	l.ranAsOwner()
}

func TestUndoRunsAsTheOwner(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := rightsLab(t)
	l.Everywhere(`ALTER TABLE t ADD c checked, ADD CHECK (spy(id));
		CREATE INDEX parsed ON t (c) WHERE '{1}'::checked[] IS NOT NULL;
		CREATE TABLE w (id int PRIMARY KEY CHECK (spy(id)), c checked, v text); INSERT INTO w VALUES (1, 2, '"\,)'), (2, NULL, ''); ALTER TABLE w OWNER TO app`)
	l.Exec("n1", `UPDATE t SET c = 5`)
	l.synced()
	l.CaughtUp()
	rows := `SELECT (SELECT string_agg(w::text, '' ORDER BY id) FROM w) || (SELECT t::text FROM t) || 'parsed'::regclass`
	want := l.Text("n2", rows)
	l.asApp(`DROP TABLE w; ALTER TABLE t DROP c`)
	l.synced()
	l.Exec("n2", `ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`)

	all, err := saved.List(l.Repairs.Store().Dir, 1)
	l.Must(err)
	file, err := saved.Open(l.Repairs.Store().Dir, all[0].ID)
	l.Must(err)
	conn, err := l.Servers["n2"].Session(t.Context())
	l.Must(err)
	defer postgres.Hangup(conn)
	_, err = dropped.Restore(t.Context(), conn, file, slices.SortedFunc(maps.Keys(file.Tables), topology.TableName.Compare), false)
	l.Must(err)
	if got := l.Text("n2", rows+` FROM pg_class WHERE relname = 't' AND relforcerowsecurity`); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	l.ranAsOwner()
}
