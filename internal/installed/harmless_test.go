package installed_test

import (
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
)

func TestTriggersDoNoHarm(t *testing.T) {
	t.Parallel()
	mesh := superusers(t)
	t.Run("serializable transactions do not conflict", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE TABLE earlier (n serial)", "ANALYZE healer_ddl.journal, healer_ddl.keyless, healer_ddl.pending")
		a, b := l.session("n1", "app").PgConn(), l.session("n1", "app").PgConn()
		for _, sql := range [][2]string{
			{"BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE TABLE a (n serial)", "BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE TABLE b (n serial)"},
			{"ALTER TABLE a ADD UNIQUE (n); CREATE TABLE a2 ()", "CREATE TABLE b2 ()"},
			{"COMMIT", "COMMIT"},
		} {
			l.Must(a.Exec(t.Context(), sql[0]).Close(), b.Exec(t.Context(), sql[1]).Close())
		}
	})
	t.Run("a migration waits for another of the same table", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE TABLE busy (id int PRIMARY KEY, a int, b int, gone int); INSERT INTO busy VALUES (1, 1, 1)")
		first, second := l.session("n1", l.role).PgConn(), l.session("n1", l.role).PgConn()
		l.Must(first.Exec(t.Context(), "BEGIN; ALTER TABLE busy ADD c int, ALTER a TYPE bigint, DROP gone").Close())
		waiting := second.Exec(t.Context(), "BEGIN; SAVEPOINT s; ALTER TABLE busy ADD d float DEFAULT random(), ALTER b TYPE bigint USING b * 100; COMMIT")
		l.Eventually("the second waits", func() error {
			return l.Mesh.Exec(t.Context(), "n1", "DO $$ BEGIN ASSERT EXISTS (SELECT FROM pg_locks WHERE relation = 'busy'::regclass AND NOT granted); END $$")
		})
		l.Must(first.Exec(t.Context(), "COMMIT").Close(), waiting.Close())
		l.delivered()
		l.expect("n2", "SELECT busy FROM busy", l.Text("n1", "SELECT busy::text FROM busy"))
	})
	t.Run("no DDL is rolled back", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE EXTENSION pageinspect")
		l.migrate("SET ROLE app; CREATE TABLE copied AS SELECT 1 AS n; CREATE TYPE mood AS ENUM ('low'); ALTER TYPE mood ADD VALUE 'high'")
		for _, node := range l.Mesh.Names() {
			l.expect(node, "SELECT tableowner FROM pg_tables WHERE tablename = 'copied'", "app")
			l.expect(node, `SELECT count(*) FROM generate_series(0, pg_relation_size('pg_type') / 8192 - 1) page, heap_page_items(get_raw_page('pg_type', page))
				WHERE pg_xact_status(t_xmin::text::xid8) = 'aborted'`, "0")
		}
	})
	t.Run("computed bounds are the same", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE TABLE times (at timestamptz) PARTITION BY RANGE (at); CREATE TABLE later (LIKE times)",
			"CREATE TABLE sooner PARTITION OF times FOR VALUES FROM (MINVALUE) TO (now()) WITH (fillfactor = 50)",
			"ALTER TABLE times ATTACH PARTITION later FOR VALUES FROM (now()) TO (now() + '1 day')")
		const bounds = "SELECT string_agg(concat(pg_get_expr(relpartbound, oid), reloptions), '' ORDER BY relname) FROM pg_class WHERE relname IN ('sooner', 'later')"
		l.expect("n2", bounds, l.Text("n1", bounds))
	})
	t.Run("drops that reach beyond their objects", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE TABLE part (); CREATE TABLE whole (p part); GRANT SELECT ON first TO reader", "DROP TABLE part, whole", "DROP OWNED BY reader")
		l.expect("n2", "SELECT to_regclass('whole') IS NULL AND NOT has_table_privilege('reader', 'first', 'SELECT')", "true")
	})
	t.Run("what was reassigned is not dropped", func(t *testing.T) {
		l := mesh.with(t)
		l.Everywhere("CREATE ROLE leaver; GRANT CREATE ON DATABASE app TO leaver")
		l.migrate(`SET ROLE leaver; CREATE SCHEMA left_behind; CREATE EXTENSION citext SCHEMA left_behind; CREATE TYPE left_behind.span AS RANGE (subtype = float8);
			CREATE TABLE left_behind.work (id serial PRIMARY KEY, name left_behind.citext); INSERT INTO left_behind.work (name) VALUES ('kept')`)
		l.refused("postgres", "BEGIN ISOLATION LEVEL REPEATABLE READ; DROP OWNED BY leaver", "needs the isolation level")
		l.migrate("REASSIGN OWNED BY leaver TO postgres; DROP OWNED BY leaver")
		l.expect("n2", "SELECT name FROM left_behind.work", "kept")
		l.Everywhere("DROP ROLE leaver")
	})
	t.Run("SESSION_USER is the client's", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("SET SESSION AUTHORIZATION app; CREATE SCHEMA AUTHORIZATION SESSION_USER; CREATE TABLE app.seen (who name DEFAULT SESSION_USER)",
			"CREATE POLICY own ON app.seen TO SESSION_USER USING (who = SESSION_USER); REVOKE TRUNCATE ON app.seen FROM SESSION_USER")
		l.expect("n2", "SELECT concat(roles, qual, has_table_privilege('app', 'app.seen', 'TRUNCATE')) FROM pg_policies", "{app}(who = SESSION_USER)f")
		l.migrate("ALTER TABLE app.seen ALTER who SET DEFAULT 'sent to session_user'")
		l.expect("n2", "SELECT column_default FROM information_schema.columns WHERE table_name = 'seen'", "'sent to session_user'::name")
		l.migrate("DROP SCHEMA app CASCADE")
	})
	t.Run("an append-only table gets the values of a new column", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("SET ROLE app; CREATE TABLE entry (id int PRIMARY KEY); INSERT INTO entry VALUES (1); REVOKE UPDATE, DELETE ON entry FROM app",
			"SET ROLE app; ALTER TABLE entry ADD token uuid DEFAULT gen_random_uuid()")
		l.expect("n2", "SELECT token FROM entry", l.Text("n1", "SELECT token::text FROM entry"))
		l.expect("n2", "SELECT has_table_privilege('app', 'entry', 'DELETE')", "false")
	})
	t.Run("another publication is not the mesh's", func(t *testing.T) {
		l := mesh.with(t)
		l.Everywhere("CREATE PUBLICATION capture FOR ALL TABLES WITH (publish_via_partition_root = true)")
		l.migrate("CREATE TABLE log (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE log_1 PARTITION OF log DEFAULT; INSERT INTO log VALUES (1)")
		l.expect("n2", "SELECT count(*) FROM log", "1")
	})
}

func TestWorkersBypassRowSecurityOnlyForTrustedOwners(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate("ALTER TABLE first ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY own ON first USING (id = current_setting('app.id', true)::int)")
	trusting := func(want string, roles ...string) {
		t.Helper()
		l.mesh.Settings.Trust = roles
		_, err := l.mesh.Connect(t.Context())
		l.Must(err)
		l.expect("n2", "SELECT subrunasowner FROM pg_subscription", want)
	}
	trusting("false")
	trusting("true", "app")
	l.migrate("SET app.id = 1; INSERT INTO first VALUES (1)")
	journaltest.Alike(l.Lab, "n1")
	var visible int
	l.Must(l.session("n2", "app").QueryRow(t.Context(), "SELECT count(*) FROM first").Scan(&visible))
	if visible != 0 {
		t.Error("the owner reads past its policy on n2")
	}
	trusting("false")
}

func TestRoleDropsWhatItOwns(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate("CREATE TABLE note (id int); ALTER TABLE note OWNER TO reader", "SET ROLE reader; DROP OWNED BY reader")
	l.expect("n2", "SELECT to_regclass('note') IS NULL", "true")
}

func TestEventTriggersOfTheApplication(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.mesh.Settings.Places, l.mesh.Primary = 0, "n1"
	connect := func() {
		_, err := l.mesh.Connect(t.Context())
		l.Must(err)
		l.delivered()
	}
	connect()
	const triggers = "SELECT coalesce(string_agg(concat(evtname, ' ', evtenabled), ', '), '') FROM pg_event_trigger WHERE evtname !~ 'healer'"
	l.migrate("CREATE TABLE audit (tag text)",
		"CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN INSERT INTO public.audit VALUES (TG_TAG); END'",
		"CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()", "SET ROLE app; CREATE TABLE keyless (n int)")
	l.expect("n2", triggers, "audit O")
	l.expect("n2", "SELECT tableowner FROM pg_tables WHERE tablename = 'keyless' AND schemaname = 'public'", "app")
	l.expect("n2", "SELECT string_agg(tag, ', ') FROM audit", "CREATE TABLE")

	l.migrate("ALTER EVENT TRIGGER audit RENAME TO log; ALTER EVENT TRIGGER log DISABLE")
	connect()
	l.expect("n2", triggers, "log D")

	l.migrate("DROP EVENT TRIGGER log; DROP FUNCTION audit")
	l.expect("n2", triggers, "")
}
