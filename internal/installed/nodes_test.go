package installed_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
)

// stopped waits until the worker of n2 has failed with a text, and returns the remedy that the log has for it.
func (l lab) stopped(text string) (skip string) {
	l.Helper()
	l.Eventually("the worker of n2 fails", func() error {
		log := l.Mesh.Node("n2").LogTail(200)
		if _, after, found := strings.Cut(log, text); found {
			skip = regexp.MustCompile(`SELECT healer_ddl\.skip\('.*'\)`).FindString(after)
			if skip != "" {
				return nil
			}
		}
		return fmt.Errorf("the log lacks %q", text)
	})
	return skip
}

func TestMigrationIsWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.Exec("n2", "SET healer.record_ddl = off; CREATE VIEW in_the_way AS TABLE first; RESET healer.record_ddl")
	l.Exec("n1", "CREATE TABLE ledger (version int); INSERT INTO ledger VALUES (2); DROP TABLE first")
	skip := l.stopped("other objects depend on it")
	l.expect("n2", "to_regclass('ledger') IS NULL", "true")
	state, err := journal.Read(t.Context(), l.mesh.Servers["n2"])
	if f := state.Failure; err != nil || f.Code() != "2BP01" || !f.Of(journal.Record{ID: strings.Split(skip, "'")[1]}) {
		t.Errorf("the failure is %x with the code %s, for %s; error %v", f, f.Code(), skip, err)
	}
	l.Exec("n2", skip)
	l.CaughtUp()
	l.expect("n2", "SELECT version FROM ledger, first RIGHT JOIN (SELECT) one ON true", "2")
}

func TestSameMigrationOnEachNode(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.migrate("CREATE TABLE items (id int PRIMARY KEY, price int, old int); INSERT INTO items VALUES (1, 7)")
	l.Must(l.Mesh.Follow(t.Context(), "n1", "n2", false), l.Mesh.Follow(t.Context(), "n2", "n1", false))
	l.Everywhere(`ALTER TABLE items ALTER price TYPE bigint USING price * 100; ALTER TABLE items DROP old; CREATE INDEX by_price ON items (price);
		CREATE TABLE reviews (id serial PRIMARY KEY)`)
	l.Must(l.Mesh.Follow(t.Context(), "n1", "n2", true), l.Mesh.Follow(t.Context(), "n2", "n1", true))
	l.delivered()
	l.Everywhere("INSERT INTO reviews DEFAULT VALUES")
	l.delivered()
	l.expect("n1", "SELECT price || ' ' || (SELECT count(*) FROM reviews) FROM items", "700 2")
	journaltest.Alike(l.Lab, "n1")
}

func TestNewSequencesGiveEachNodeItsNumbers(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.migrate(`CREATE TABLE ranks (id serial PRIMARY KEY); INSERT INTO ranks SELECT FROM generate_series(1, 3);
		CREATE SEQUENCE blocks INCREMENT 50; CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE dice MAXVALUE 6 CYCLE`)
	l.expect("n2", "SELECT array_agg(id ORDER BY id) FROM ranks", "{1,2,3}")
	const next = "SELECT ARRAY[nextval('ranks_id_seq'), nextval('ranks_id_seq'), nextval('blocks'), nextval('down'), nextval('dice')]"
	l.expect("n1", next, "{11,21,1,-1,1}")
	l.expect("n2", next, fmt.Sprintf("{12,22,%d,-2,1}", 1<<46+1))
	l.migrate("ALTER SEQUENCE ranks_id_seq RESTART 101")
	l.expect("n2", "nextval('ranks_id_seq')", "32")
}

func TestWithOneWriterSequencesStayAsTheyAre(t *testing.T) {
	t.Parallel()
	l := plainRoles(t, "healer")
	l.migrate("CREATE TABLE ranks (id serial PRIMARY KEY); INSERT INTO ranks SELECT FROM generate_series(1, 3)")
	l.expect("n1", "nextval('ranks_id_seq')", "4")
	l.expect("n2", "nextval('ranks_id_seq')", "4")
}

func TestWhatStaysOnItsNode(t *testing.T) {
	t.Parallel()
	l := plainRoles(t, "healer")
	l.mesh.Settings.Local = append(l.mesh.Settings.Local, "public.first.note", "public.report_idx")
	_, err := l.mesh.Connect(t.Context())
	l.Must(err)
	before := journaltest.Schema(l.Lab, "n2")
	l.migrate(`CREATE SCHEMA mine; CREATE TABLE mine.t (id serial PRIMARY KEY); CREATE TYPE mine.e AS ENUM (); CREATE TABLE tmp_a AS SELECT 1 AS n;
		CREATE INDEX on_a ON tmp_a (n); CREATE INDEX report_idx ON first (id); DROP TABLE mine.t; ALTER TABLE first ADD note text`,
		"SET healer.record_ddl = off; CREATE TABLE by_hand (id int)")
	l.mesh.Settings.Record = false
	_, err = l.mesh.Connect(t.Context())
	l.Must(err)
	l.migrate("CREATE TABLE switched_off (id int)")
	if after := journaltest.Schema(l.Lab, "n2"); after != before {
		t.Errorf("n2 has got\n%s", after)
	}
}

func TestLargeConcurrentIndexIsLeftToAgents(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate("CREATE TABLE t (id int, v text) WITH (fillfactor = 10); INSERT INTO t SELECT i, repeat('x', 800) FROM generate_series(1, 2500) i",
		"CREATE INDEX CONCURRENTLY plain ON t (id)", "CREATE UNIQUE INDEX CONCURRENTLY key ON t (id)", "ALTER TABLE t ADD r float DEFAULT random()")
	l.expect("n2", "SELECT array_agg(indexname) FROM pg_indexes WHERE tablename = 't'", "{key}")
	l.migrate("DROP INDEX plain", "CREATE TABLE copy AS TABLE t", "ALTER TABLE t ALTER v TYPE text USING v || random()")
	journaltest.Alike(l.Lab, "n1")
}

func TestQueryWithVariablesMakesATable(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const sql = "DO $$ DECLARE most int := 3; BEGIN CREATE TABLE t AS SELECT generate_series(1, most) AS n; END $$"
	superusers(t).refused("postgres", sql, "has parameters or variables")
	l := plainRoles(t, "healer")
	l.migrate(sql)
	l.expect("n2", "SELECT sum(n) FROM t", "6")
}

func TestConnectingTwiceChangesNothing(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	if changed, err := l.mesh.Connect(t.Context()); changed || err != nil {
		t.Errorf("changed %t, error %v", changed, err)
	}
	l.Exec("n1", "ALTER EVENT TRIGGER _healer_ddl_end_2 DISABLE")
	if s, err := journal.Read(t.Context(), l.mesh.Servers["n1"]); s.Records() || err != nil {
		t.Errorf("with a disabled trigger: %+v, %v", s, err)
	}
	if changed, err := l.mesh.Connect(t.Context()); !changed || err != nil {
		t.Errorf("changed %t, error %v", changed, err)
	}
	l.migrate("CREATE TABLE t (id int)")
	journaltest.Alike(l.Lab, "n1")
}

func TestSetLoggedKeepsTheRowsOfOtherNodes(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.migrate("CREATE UNLOGGED TABLE carts (id int PRIMARY KEY); INSERT INTO carts VALUES (1)")
	l.Exec("n2", "INSERT INTO carts VALUES (2)")
	l.Exec("n1", "ALTER TABLE carts SET LOGGED")
	l.stopped("carts has rows that were written on this node")
	l.expect("n2", "SELECT array_agg(id) FROM carts", "{2}")
	l.Exec("n2", "DELETE FROM carts")
	l.CaughtUp()
	l.expect("n2", "SELECT array_agg(id) FROM carts", "{1}")
}

// Only the primary has the rows of an unlogged table, so old ones must not stand in the way of its constraints.
func TestFollowerForgetsTheRowsOfAnUnloggedTable(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	follower := func(t *testing.T) lab { return plainRoles(t, "app") }
	for name, c := range map[string]struct {
		start func(*testing.T) lab
		// before is run on n2.
		before, kept string
	}{
		"writers: primary": {follower, "", "0"},
		"not subscribed":   {follower, "BEGIN READ WRITE; DELETE FROM pg_subscription_rel WHERE srrelid = 'loaded'::regclass; COMMIT", "2"},
		"writers: all":     {superusers, "", "2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := c.start(t)
			l.migrate("CREATE TABLE loaded (id int PRIMARY KEY, v int); INSERT INTO loaded VALUES (1, 5), (2, 5)")
			l.Exec("n2", c.before)
			l.migrate("ALTER TABLE loaded SET UNLOGGED")
			l.expect("n2", "SELECT count(*) FROM loaded", c.kept)
			if c.kept == "0" {
				l.migrate("UPDATE loaded SET v = id; ALTER TABLE loaded ADD UNIQUE (v)")
				l.migrate("ALTER TABLE loaded SET LOGGED")
				l.expect("n2", "SELECT array_agg(v ORDER BY id) FROM loaded", "{1,2}")
			}
		})
	}
}

// n2 has made its indexes in the other order, as a node that was filled from a dump may have.
func TestIndexesOfPartitionsGetTheOriginsNames(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate("CREATE TABLE p (k int, v int) PARTITION BY LIST (k); CREATE INDEX sorted ON p (v); CREATE INDEX hashed ON p USING hash (v)")
	l.Exec("n2", "SET healer.record_ddl = off; DROP INDEX sorted; CREATE INDEX sorted ON p (v); RESET healer.record_ddl")
	for _, sql := range []string{
		"CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1)",
		"CREATE TABLE p2 (LIKE p); ALTER TABLE p ATTACH PARTITION p2 FOR VALUES IN (2)",
		"ALTER TABLE p ALTER v TYPE bigint",
	} {
		l.migrate(sql)
		journaltest.Alike(l.Lab, "n1")
	}
}
