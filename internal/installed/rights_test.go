package installed_test

import (
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/server/owner"
)

// The application owns the subscriptions here, and so the journal: the most that a client can have.
func TestClientsGainNoRights(t *testing.T) {
	t.Parallel()
	l := plainRoles(t, "app")
	l.expect("n1", "SELECT relowner::regrole FROM pg_class WHERE oid = 'healer_ddl.journal'::regclass", "app")
	code, err := owner.ReadCode(t.Context(), l.session("n1", "healer").PgConn(), nil)
	l.Must(err)
	if len(code) > 0 {
		t.Errorf("Healer's triggers count as the application's code: %v", code)
	}
	l.migrate(`CREATE FUNCTION noop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE FUNCTION same(jsonb) RETURNS jsonb IMMUTABLE LANGUAGE sql AS 'SELECT $1'; CREATE DOMAIN mine AS jsonb`)

	const forged = `(gen_random_uuid(), '{"version": 1, "kind": "statement", "role": "app", "sql": "DROP TABLE first"}')`
	l.refused("app", "INSERT INTO healer_ddl.journal VALUES "+forged, "only Healer's event triggers")
	l.refused("reader", "INSERT INTO healer_ddl.journal VALUES "+forged, "permission denied")
	for _, call := range []string{"emit('{}')", "run('postgres', 'SELECT')", "skip(gen_random_uuid())", "uninstall()", "configure('{}', 0)"} {
		l.refused("app", "SELECT healer_ddl."+call, "permission denied")
	}
	for _, sql := range []string{
		"CREATE TRIGGER mine BEFORE INSERT ON healer_ddl.journal FOR EACH ROW EXECUTE FUNCTION noop()",
		"CREATE OR REPLACE TRIGGER apply AFTER INSERT ON healer_ddl.journal FOR EACH ROW EXECUTE FUNCTION noop()",
		"ALTER TABLE healer_ddl.journal DISABLE TRIGGER refuse_forgery",
		"ALTER TABLE healer_ddl.journal ADD CHECK (same(record) IS NOT NULL)",
		"ALTER TABLE healer_ddl.journal ALTER record TYPE mine",
		"ALTER TABLE healer_ddl.journal ADD more jsonb DEFAULT same('1')",
		"CREATE RULE mine AS ON INSERT TO healer_ddl.journal DO ALSO SELECT same('1')",
		"CREATE STATISTICS public.mine ON (same(record)) FROM healer_ddl.journal",
		"SET healer_ddl.depth = 1; SET healer.record_ddl = off; DROP TABLE healer_ddl.journal",
	} {
		l.refused("app", sql, "must stay as Healer has made it")
	}

	// What a statement calls runs on n2 as its author, whatever the session claims, and cannot become anybody else.
	l.migrate(`CREATE FUNCTION who() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
			BEGIN RESET ROLE; EXCEPTION WHEN insufficient_privilege THEN END;
			RETURN current_user;
		END $$`, "SET healer_ddl.role = postgres", "CREATE MATERIALIZED VIEW seen AS SELECT who(); CREATE TABLE t (id int)")
	l.expect("n2", "TABLE seen", "app")
	l.expect("n2", "SELECT relowner::regrole FROM pg_class WHERE relname = 't'", "app")
	journaltest.Alike(l.Lab, "n1")

	// The subscriptions' owner cannot become the superuser, so a record of that role is refused.
	l.Exec("n1", `SELECT healer_ddl.emit('{"kind": "statement", "role": "postgres", "sql": "ALTER ROLE app SUPERUSER"}')`)
	l.stopped("cannot SET ROLE")
	l.expect("n2", "SELECT rolsuper FROM pg_roles WHERE rolname = 'app'", "false")
}

func TestOnlyWorkersAreExemptFromReadOnly(t *testing.T) {
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate("CREATE TABLE t (id int)")
	l.expect("n2", "SELECT subowner::regrole FROM pg_subscription", "healer_apply_app")
	var readOnly string
	l.Must(l.session("n2", "app").QueryRow(t.Context(), "SHOW transaction_read_only").Scan(&readOnly))
	if readOnly != "on" {
		t.Error("the application can write on n2")
	}
	l.Must(l.mesh.Servers["n2"].Exec(t.Context(), "SELECT healer_ddl.uninstall()"))
	l.expect("n2", "SELECT subowner::regrole FROM pg_subscription", "app")
	l.expect("n2", `SELECT (SELECT count(*) FROM pg_event_trigger) + (SELECT count(*) FROM pg_db_role_setting)
		+ (SELECT count(*) FROM pg_roles WHERE rolname ~ '^healer_') + (SELECT count(*) FROM pg_namespace WHERE nspname ~ '^healer')`, "0")
}
