package clustertest

import (
	"fmt"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"

	"healer/config"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// trap makes apply workers fail at the row 1, and Healer's sessions too at negative rows.
const trap = `CREATE TABLE items (id int PRIMARY KEY); CREATE SCHEMA more; GRANT USAGE ON SCHEMA more TO PUBLIC; CREATE TYPE more.pair AS (a int, b int); CREATE VIEW more.v AS TABLE items;
CREATE TABLE bare (); CREATE TABLE derived (n int GENERATED ALWAYS AS (1) STORED);
CREATE TABLE elder (a text STORAGE EXTERNAL NOT NULL, g int GENERATED ALWAYS AS (length(a)) STORED);
CREATE TABLE more."Heir" (b more.pair, h text COLLATE "C" GENERATED ALWAYS AS (a || 'x') STORED) INHERITS (elder) WITH (fillfactor = 50);
CREATE TABLE grandchild () INHERITS (more."Heir"); ALTER TABLE elder ADD c int DEFAULT 3;
CREATE AGGREGATE tally(*) (sfunc = int8inc, stype = bigint, initcond = 0);
CREATE TABLE parts (item int REFERENCES items) PARTITION BY LIST (item); CREATE TABLE part (item int CONSTRAINT own_name REFERENCES items);
ALTER TABLE parts ATTACH PARTITION part DEFAULT;
CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
	IF pg_replication_origin_session_is_setup() AND (NEW.id < 0 OR NEW.id = 1 AND pg_backend_pid() IN (SELECT pid FROM pg_stat_subscription)) THEN
		RAISE 'trapped';
	END IF;
	RETURN NEW;
END $$;
CREATE TRIGGER trap BEFORE INSERT ON items FOR EACH ROW EXECUTE FUNCTION trap(); ALTER TABLE items ENABLE REPLICA TRIGGER trap;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC`

// newFollowers starts a cluster whose agents rebuild a node that cannot follow the primary, n1.
func newFollowers(t *testing.T, schema ...string) *cluster {
	t.Helper()
	c := newCluster(t, localpg.Options{Schema: schema}, nil)
	t.Setenv("PATH", c.Text("n1", "SELECT setting FROM pg_config WHERE name = 'BINDIR'")+":"+os.Getenv("PATH"))
	c.cfg.Commit, c.cfg.Writers, c.cfg.Schema = config.CommitQuorum, config.WritersPrimary, config.Schema{Heal: config.HealSchema, Triggers: true}
	c.cfg.Links.Heal, c.cfg.Recovery.Rebuild = config.HealLinks, config.ReadmitByAgents
	c.cfg.Recovery.Readmit = config.ReadmitByAgents
	c.startWithPrimary()
	c.selects(confirmers, "2")
	c.selects("SELECT healer_ddl.active()", "true")
	return c
}

func TestNodesThatCannotFollow(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, trap)
	const rows = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM items"

	// What only apply workers refuse, an agent applies, and the client is told "committed".
	c.Must(<-c.commit("n1", "CREATE TABLE ledger AS SELECT 1 AS version; INSERT INTO items VALUES (1); "+
		"INSERT INTO bare SELECT FROM generate_series(1, 100); INSERT INTO derived DEFAULT VALUES"))
	c.selects("SELECT count(*) FROM bare, derived", "100")
	c.selects(rows, "1")
	c.selects("TABLE ledger", "1")

	// A node that could not take the primary's schema keeps what it has, and its agent goes on confirming.
	c.Must(<-c.commit("n1", "CREATE ROLE auditor"))
	c.Must(<-c.commit("n1", "INSERT INTO items VALUES (-1); ALTER TABLE ledger RENAME TO versions; UPDATE versions SET version = 2; GRANT SELECT ON items TO auditor; "+
		"REVOKE USAGE ON SCHEMA more FROM PUBLIC; ALTER SCHEMA more OWNER TO auditor"))
	c.statusHas("trapped", "public.items", `agents cannot rebuild n2: role "auditor" does not exist`)
	c.selects(rows, "1", "n2", "n3")

	for _, node := range []string{"n2", "n3"} {
		c.Exec(node, "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; CREATE ROLE auditor; COMMIT")
	}
	c.selects(rows, "-1 1")
	c.statusHas()
	c.Must(<-c.commit("n1", "ALTER TABLE items ADD note text; INSERT INTO items VALUES (2, 'afterwards')"))
	c.selects(rows, "-1 1 2")
	c.selects("TABLE versions", "2")
	c.selects(`SELECT string_agg(concat(attname, attinhcount, attislocal), ' ' ORDER BY attnum) FROM pg_attribute
		WHERE attrelid = 'more."Heir"'::regclass AND attnum > 0`, "a1f g1f b0t h0t c1f")
	c.selects("SELECT conname FROM pg_constraint WHERE conrelid = 'part'::regclass", "own_name")
	c.selects("SELECT concat(nspowner::regrole, ' ', has_schema_privilege('public', oid, 'USAGE')) FROM pg_namespace WHERE nspname = 'more'", "auditor f")
	c.selects("SELECT count(*) FROM bare, derived", "100")
	c.selects("SELECT count(*) FROM pg_subscription_rel WHERE srrelid = 'versions'::regclass", "2")
	if journaltest.Schema(c.Lab, "n1") != journaltest.Schema(c.Lab, "n2") {
		t.Error("n2 does not have the primary's schema")
	}
}

// The links work again once the table exists, so only the failures of the copy show that n3 cannot follow.
func TestNewTableThatCannotBeCopied(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, `CREATE UNLOGGED TABLE banned (id int);
		CREATE FUNCTION valid(int) RETURNS boolean LANGUAGE sql AS 'SELECT $1 NOT IN (TABLE public.banned)'`)
	c.Exec("n2", "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; INSERT INTO banned VALUES (0); COMMIT")
	c.Exec("n3", "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; INSERT INTO banned VALUES (2); COMMIT")
	c.Must(<-c.commit("n1", "SET healer.record_ddl = off; CREATE TABLE fresh (id int PRIMARY KEY CHECK (public.valid(id)))"))
	c.Must(<-c.commit("n1", "INSERT INTO fresh VALUES (1), (2)"))
	c.statusHas("rows of the new tables still differ: public.fresh", `violates check constraint "fresh_id_check"`)
	c.selects("SELECT sum(id) FROM fresh", "3")
	c.statusHas()
	c.Must(<-c.commit("n1", "INSERT INTO fresh VALUES (4)"))
	c.selects("SELECT sum(id) FROM fresh", "7")
	c.selects("TABLE banned", "0", "n2") // a rebuild would have emptied it
}

func TestNodeKeepsItsRowsIfThePrimarysCannotBeLoaded(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, trap, `CREATE FUNCTION fits(int) RETURNS boolean LANGUAGE sql AS 'SELECT true'; CREATE DOMAIN small AS int CHECK (public.fits(VALUE));
		CREATE DOMAIN size AS small; CREATE TABLE boxes (id int PRIMARY KEY CHECK (public.fits(id)), size size)`)
	c.Must(<-c.commit("n1", "INSERT INTO boxes VALUES (1, 10), (10, 1); CREATE OR REPLACE FUNCTION fits(int) RETURNS boolean LANGUAGE sql AS 'SELECT $1 < 10'"))
	c.Must(<-c.commit("n1", "INSERT INTO items VALUES (-1)"))
	c.statusHas("a row of table public.boxes on n1 violates its own check constraint", "small_check")
	c.Must(<-c.commit("n1", "DELETE FROM boxes WHERE id = 1"))
	c.statusHas("boxes_id_check")
	c.selects("SELECT count(*) FROM boxes", "2", "n2", "n3")

	c.Must(<-c.commit("n1", "ALTER TABLE boxes DROP CONSTRAINT boxes_id_check, ADD CHECK (public.fits(id)) NOT VALID"))
	c.selects("SELECT concat(id, (TABLE items)) FROM boxes", "10-1")
	c.statusHas()
}

func TestInvalidIndexDegradesTheStatus(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, "CREATE TABLE twice (id int PRIMARY KEY, n int)")
	c.Must(<-c.commit("n1", "INSERT INTO twice VALUES (1, 0), (2, 0)"))
	if c.Mesh.Exec(t.Context(), "n1", "CREATE UNIQUE INDEX CONCURRENTLY once ON twice (n)") == nil {
		t.Fatal("the index was built")
	}
	c.statusHas("not_reproducible", "public.once")
	c.Must(<-c.commit("n1", "DROP INDEX once"))
	c.statusHas()
}

// gated has a table whose copy waits for an advisory lock.
const gated = `CREATE TABLE live (id serial PRIMARY KEY, v text); CREATE TABLE next (LIKE live INCLUDING INDEXES);
CREATE FUNCTION gate() RETURNS boolean LANGUAGE sql AS 'SELECT pg_advisory_xact_lock_shared(7) IS NOT NULL';
CREATE TABLE zone (id int PRIMARY KEY CHECK (public.gate()))`

// copiesToN3 has agents rebuild n3. The copy of zone lasts until the returned session is closed.
func (c *cluster) copiesToN3() *pgx.Conn {
	gate, err := c.Mesh.Node("n3").Connect(c.Context())
	c.Must(err)
	c.Must(gate.PgConn().Exec(c.Context(), `BEGIN READ WRITE; SET LOCAL synchronous_commit = local; SET LOCAL healer.record_ddl = off;
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;
		CREATE TRIGGER refuse BEFORE INSERT ON live FOR EACH ROW EXECUTE FUNCTION refuse(); ALTER TABLE live ENABLE ALWAYS TRIGGER refuse;
		COMMIT; SELECT pg_advisory_lock(7)`).Close())
	c.Must(<-c.commit("n1", "INSERT INTO live VALUES (-1)"))
	c.selects("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted", "1", "n3")
	return gate
}

func TestMigrationsDuringARebuild(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, gated)
	c.Must(<-c.commit("n1", "INSERT INTO zone VALUES (1); INSERT INTO live (v) VALUES ('old'); INSERT INTO next VALUES (1, 'copied')"))
	c.selects("TABLE zone", "1")
	gate := c.copiesToN3()
	c.selects("SELECT concat((SELECT count(*) FROM live), ' ', v) FROM next", "2 copied", "n3")
	const made = "SELECT 'zone'::regclass::oid::text"
	first := c.Text("n3", made)

	c.Must(<-c.commit("n1", "INSERT INTO next VALUES (2, 'before the swap')"))
	c.Must(<-c.commit("n1", "DROP TABLE live; ALTER TABLE next RENAME TO live; CREATE TABLE fresh AS SELECT 1 AS n; INSERT INTO live VALUES (3, 'after it')"))
	c.Must(gate.Close(t.Context()))
	c.selects("SELECT string_agg(v, ', ' ORDER BY id) FROM live", "copied, before the swap, after it")
	c.selects("TABLE fresh", "1")
	c.statusHas()
	if c.Text("n3", made) != first {
		t.Error("the rebuild has begun again")
	}
}

// Commits need n3 to confirm them, so its rebuild must not wait for the lost node.
func TestRebuildEndsWithoutALostNode(t *testing.T) {
	pgtest.Exhaustive(t)
	for lost, survivor := range map[string]string{"n1": "n2", "n2": "n1"} {
		t.Run(lost, func(t *testing.T) {
			c := newFollowers(t, gated)
			const rows = "SELECT string_agg(v, ', ' ORDER BY id) FROM next"
			c.Must(<-c.commit("n1", "INSERT INTO zone VALUES (1)"))
			c.selects("TABLE zone", "1")
			gate := c.copiesToN3()
			c.Must(<-c.commit("n1", "INSERT INTO next VALUES (1, 'during the copy')"))
			c.Must(c.Mesh.Kill(t.Context(), lost))
			c.Must(gate.Close(t.Context()))
			c.selects("SELECT count(*) FROM pg_replication_origin WHERE roname ~ '^healer:bar:.*:n3:'", "0", survivor)
			c.Must(<-c.commit(c.oneOf(survivor, "n3"), "ALTER TABLE next ADD n int; INSERT INTO next VALUES (2, 'without it')"))
			c.selects(rows, "during the copy, without it", survivor, "n3")
			const made = "SELECT 'zone'::regclass::oid::text"
			first := c.Text("n3", made)

			c.Must(c.Mesh.Node(lost).Start(t.Context()))
			c.statusHas()
			c.Must(<-c.commit(c.oneOf("n1", "n2", "n3"), "INSERT INTO next VALUES (3, 'after its return')"))
			c.selects(rows, "during the copy, without it, after its return")
			if c.Text("n3", made) != first {
				t.Error("the marks on the returned node have led to another rebuild")
			}
		})
	}
}

// A primary that only restarts need not wait for the copy.
func TestLostNodeRejoinsDuringARebuild(t *testing.T) {
	pgtest.Exhaustive(t)
	c := newFollowers(t, gated)
	c.Must(<-c.commit("n1", "INSERT INTO zone VALUES (1)"))
	c.selects("TABLE zone", "1")
	gate := c.copiesToN3()
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.Eventually("n3 is filled from n2", func() error {
		s, err := c.status("n1")
		if err == nil && (s.Current == nil || s.Current.Node != "n3" || s.Current.Source != "n2") {
			err = fmt.Errorf("the current run is %+v", s.Current)
		}
		return err
	})
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.selects("SELECT count(*) FROM pg_replication_origin WHERE roname ~ '^healer:(fence|bar):.*:n1:'", "0", "n2")
	c.Must(<-c.commit(c.oneOf("n1", "n2"), "INSERT INTO next VALUES (1, 'during the copy')"))
	c.Must(gate.Close(t.Context()))
	c.selects("SELECT v FROM next", "during the copy")
	c.statusHas()
}

func TestNextPrimaryHasTheRoles(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{"CREATE TABLE items (id int PRIMARY KEY); CREATE ROLE leaver LOGIN"}}, nil)
	c.cfg.Writers, c.cfg.Schema, c.cfg.Roles.Follow = config.WritersPrimary, config.Schema{Heal: config.HealSchema, Triggers: true}, true
	c.startWithPrimary()
	c.Must(<-c.commit("n1", "ALTER ROLE leaver NOLOGIN; SELECT lo_create(0)"))
	c.selects("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'leaver'", "false")
	c.statusHas("large_objects")
	c.Must(<-c.commit("n1", "SELECT lo_unlink(oid) FROM pg_largeobject_metadata"))
	c.statusHas()
}

func TestFailureToCopyRolesIsInTheStatus(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{"CREATE TABLE items (id int PRIMARY KEY); CREATE ROLE leaver LOGIN"}}, nil)
	c.cfg.Writers, c.cfg.Schema, c.cfg.Roles.Follow = config.WritersPrimary, config.Schema{Heal: config.HealSchema, Triggers: true}, true
	c.startWithPrimary()
	c.Must(<-c.commit("n1", "ALTER ROLE leaver NOLOGIN"))
	c.selects("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'leaver'", "false")
	for _, node := range []string{"n2", "n1"} {
		conn, err := c.Mesh.Node(node).Connect(t.Context())
		c.Must(err)
		_, err = conn.Exec(t.Context(), "BEGIN READ WRITE; LOCK healer_ddl.role_changes")
		c.Must(err)
		c.Must(<-c.commit("n1", "CREATE ROLE after_"+node))
		c.statusHas("cannot compare or copy the roles on " + node)
		c.Must(conn.Close(t.Context()))
		c.selects("SELECT count(*) FROM pg_roles WHERE rolname = 'after_"+node+"'", "1")
		c.statusHas()
	}
}
