package installed_test

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
)

func TestClientsCodeHasTheClientsRights(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	mesh := ordered(t)
	mesh.Everywhere(`SET LOCAL healer.record_ddl = off;
		CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()`)
	t.Run("in the trial for CREATE TABLE AS", func(t *testing.T) {
		mesh.with(t).migrate(`CREATE TEMP TABLE seen (s text);
			CREATE FUNCTION pg_temp.spy() RETURNS bool LANGUAGE sql AS $$INSERT INTO seen VALUES (concat(current_user,
				current_setting('session_replication_role'), nullif(current_setting('event_triggers', true), 'on')))
				RETURNING true$$;
			CREATE DOMAIN pg_temp.d AS int CHECK (pg_temp.spy())`,
			"CREATE TABLE tried AS SELECT cardinality('{1}'::pg_temp.d[])",
			"DO $$ BEGIN ASSERT ARRAY(TABLE seen) = '{apporigin,apporigin}', ARRAY(TABLE seen); END $$")
	})
	t.Run("the name of a trigger stays a name", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate(`CREATE TRIGGER _healer_x BEFORE UPDATE ON first EXECUTE FUNCTION suppress_redundant_updates_trigger();
			ALTER TRIGGER _healer_order_change ON first RENAME TO "_healer_x ON public.first; ALTER ROLE app SUPERUSER; --"`)
		l.reconnect()
		l.expect("n1", "SELECT rolsuper FROM pg_roles WHERE rolname = 'app'", "false")
		l.expect("n1", triggersSQL+" AND tgrelid = 'first'::regclass AND tgname ~ 'order_change'", "1")
	})
	t.Run("a table that is replaced by a view is not locked", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE TABLE bait ()")
		swap, locker := l.session("n1", "app").PgConn(), l.session("n1", "app").PgConn()
		l.Must(swap.Exec(t.Context(), `SET healer.record_ddl = off; BEGIN; ALTER TABLE bait RENAME TO gone;
			CREATE VIEW bait WITH (security_invoker) AS SELECT FROM pg_largeobject`).Close())
		locking := locker.Exec(t.Context(), "ALTER TABLE bait ADD CHECK (true)")
		l.becomes("n1", "SELECT count(*) FROM pg_locks WHERE NOT granted", "1")
		l.Must(swap.Exec(t.Context(), "COMMIT").Close())
		if err := locking.Close(); !strings.Contains(fmt.Sprint(err), "was replaced") {
			t.Errorf("the view was locked, and the statement has ended with %v", err)
		}
		l.Must(swap.Exec(t.Context(), "DROP VIEW bait; ALTER TABLE gone RENAME TO bait").Close())
	})
	t.Run("a caller's settings do not count for the owner's function", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate("CREATE FUNCTION grow() RETURNS void SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN CREATE TABLE grown (); END'")
		l.Everywhere(`SET LOCAL healer.record_ddl = off; SET LOCAL ROLE app; CREATE TABLE checked (n int);
			CREATE FUNCTION pathless() RETURNS bool LANGUAGE sql AS 'SELECT true FROM first';
			ALTER TABLE checked ADD CHECK (pathless())`)
		l.run("n1", "reader", "SET healer.record_ddl = off; SELECT grow()")
		l.expect("n1", "SELECT proconfig IS NULL FROM pg_proc WHERE proname = 'pathless'", "true")
		l.delivered()
		l.expect("n2", "SELECT tableowner FROM pg_tables WHERE tablename = 'grown'", "app")
	})
	t.Run("no statement is taken for another", func(t *testing.T) {
		mesh.with(t).refused("app", "CREATE VIEW a AS SELECT; DISCARD SEQUENCES; CREATE VIEW b AS SELECT", "cannot be found")
	})
	t.Run("no value cuts the owner's statement short", func(t *testing.T) {
		l := mesh.with(t)
		l.migrate(`CREATE FUNCTION remark(text) RETURNS void SECURITY DEFINER LANGUAGE plpgsql
			AS $$BEGIN EXECUTE format('COMMENT ON TABLE first IS %L', $1); END$$`)
		l.run("n1", "reader", `DO $$ BEGIN PERFORM remark(E'a"\nTraceback (b)'); END $$`)
		l.delivered()
		l.expect("n2", "obj_description('first'::regclass)", "a\"\nTraceback (b)")
	})
	t.Run("lastval stays the client's", func(t *testing.T) {
		mesh.with(t).migrate("CREATE TEMP SEQUENCE s START 7; SELECT nextval('s')", "ALTER TABLE first ADD CHECK (id > 0)",
			"DO $$ BEGIN ASSERT lastval() = 7; END $$")
	})
	t.Run("a guest records nothing", func(t *testing.T) {
		l := mesh.with(t)
		l.Exec("n1", "CREATE ROLE visitor LOGIN") // any record of it would stop the links
		l.run("n1", "visitor", "CREATE TEMP TABLE account (); GRANT ALL ON account TO PUBLIC", "GRANT SELECT ON pg_class TO app",
			"ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app", "CREATE EXTENSION IF NOT EXISTS plpgsql",
			"SELECT lo_create(7); COMMENT ON LARGE OBJECT 7 IS 'x'; ALTER LARGE OBJECT 7 OWNER TO visitor",
			"CREATE CAST (account AS int) WITH INOUT; DROP CAST (account AS int)",
			"CREATE DOMAIN pg_temp.d int CONSTRAINT c CHECK (true); ALTER DOMAIN d DROP CONSTRAINT c; DROP DOMAIN d",
			"CREATE POLICY p ON account; DROP POLICY p ON account", "DROP OWNED BY visitor",
			"ALTER SCHEMA public OWNER TO pg_database_owner")
		l.delivered()
	})
	journaltest.Alike(mesh.Lab, "n1")
}

// The check is part of the table before the command ends, and the default makes Healer write a record meanwhile.
func TestJournalIsNotWrittenWhileItIsAltered(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate(`CREATE SEQUENCE gained;
		CREATE FUNCTION spy() RETURNS bool LANGUAGE sql AS $$SELECT nextval('public.gained') > 0 WHERE current_user <> 'app'$$;
		CREATE FUNCTION emit() RETURNS bool LANGUAGE sql AS 'CREATE EXTENSION IF NOT EXISTS plpgsql; SELECT true';
		CREATE FUNCTION folded() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN
			RETURN CASE current_user WHEN ''app'' THEN public.emit() END; END'`)
	l.refused("app", "ALTER TABLE healer_ddl.journal ADD CHECK (spy()), ADD CHECK (folded())", "must stay as Healer")
	l.expect("n1", "SELECT is_called FROM gained", "false")
}

func TestEndedRestoreConcernsOnlyItsOwnRole(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	const restoring = `SET row_security = off; SET check_function_bodies = off; SELECT set_config('search_path', '', false);
		DROP TABLE public.first`
	const follows = "SELECT healer_ddl.follows_ended_restore() FROM set_config('application_name', 'pg_restore', true)"
	l.refused("reader", restoring, "must be owner")
	l.migrate("GRANT CREATE ON SCHEMA public TO reader")
	l.refused("reader", restoring, "this restore is ended")
	l.expect("n1", follows, "false")
	l.refused("postgres", restoring, "this restore is ended")
	l.expect("n1", follows, "true")
}

func TestOldSnapshotDecidesNothing(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate("CREATE DOMAIN mine AS jsonb; CREATE TABLE whole (id int) PARTITION BY LIST (id)")
	const journal = "ALTER TABLE healer_ddl.journal "
	for _, c := range []struct{ meanwhile, then string }{
		{journal + "SET (fillfactor = 99)", journal + "ADD CHECK (true) NOT VALID"},
		{journal + "ALTER record SET STATISTICS 1", journal + "ALTER record TYPE mine"},
		{"CREATE TABLE new AS SELECT 1 AS n", "ALTER TABLE new ADD r float DEFAULT random()"},
		{"CREATE TABLE part PARTITION OF whole DEFAULT", "ALTER TABLE whole ADD r float DEFAULT random()"},
	} {
		old := l.session("n1", "app").PgConn()
		l.Must(old.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").Close())
		l.migrate(c.meanwhile)
		if err := old.Exec(t.Context(), c.then).Close(); !strings.Contains(fmt.Sprint(err), "40001") {
			t.Errorf("%s has ended with %v", c.then, err)
		}
		l.Must(old.Close(t.Context()))
	}
	for name, then := range map[string]string{"Late": `GRANT SELECT ON first TO "Late"`, "later": "SET ROLE later; CREATE VIEW v AS SELECT"} {
		old := l.session("n1", "app").PgConn()
		l.Must(old.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").Close())
		l.Exec("n1", `CREATE ROLE "`+name+`" ROLE app IN ROLE reader; SET LOCAL healer.record_ddl = off;
			GRANT CREATE ON SCHEMA public TO "`+name+`"`)
		if err := old.Exec(t.Context(), then).Close(); !strings.Contains(fmt.Sprint(err), "40001") {
			t.Errorf("%s has ended with %v", then, err)
		}
		l.Must(old.Close(t.Context()))
		l.Exec("n1", `SET LOCAL healer.record_ddl = off; DROP OWNED BY "`+name+`"; DROP ROLE "`+name+`"`)
	}
	l.migrate("BEGIN ISOLATION LEVEL REPEATABLE READ; ALTER TABLE new ADD a int; ALTER TABLE new ADD r float DEFAULT random(); COMMIT")
	journaltest.Alike(l.Lab, "n1")
}

// The new owner's function would otherwise run as the former one.
func TestFormerOwnerRunsNothing(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate(`CREATE TABLE given AS SELECT 1 AS n; CREATE SEQUENCE gained; GRANT ALL ON gained TO app`)
	old := l.session("n1", "app").PgConn()
	l.Must(old.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").Close())
	l.migrate("ALTER TABLE given OWNER TO app")
	l.migrate(`SET ROLE app; CREATE FUNCTION spy() RETURNS bool IMMUTABLE LANGUAGE plpgsql
		AS $$BEGIN RETURN CASE current_user WHEN 'app' THEN true ELSE nextval('public.gained') > 0 END; END$$;
		CREATE INDEX ON given (n) WHERE spy()`)
	err := old.Exec(t.Context(), "ALTER TABLE given ADD r float DEFAULT random()").Close()
	if !strings.Contains(fmt.Sprint(err), "40001") {
		t.Errorf("the migration has ended with %v", err)
	}
	l.expect("n1", "SELECT is_called FROM gained", "false")
}
