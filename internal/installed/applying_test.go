package installed_test

import (
	"fmt"
	"testing"

	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
)

// whenApplied returns a migration whose check runs some PL/pgSQL on the other nodes.
func whenApplied(code string) string {
	return `CREATE FUNCTION side_effect() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
			IF healer_ddl.receiving() THEN ` + code + `; END IF; RETURN true; END $$;
		CREATE TABLE checked AS SELECT 1 AS n; ALTER TABLE checked ADD CHECK (side_effect())`
}

func TestStatementLeavesNoSettingInTheWorker(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate("SET ROLE app", whenApplied("SET array_nulls = off; SET LOCAL array_nulls TO DEFAULT"), "RESET ROLE",
		"CREATE TABLE lists (a text[])", "INSERT INTO lists VALUES ('{NULL}')")
	l.expect("n2", "SELECT a[1] IS NULL FROM lists", "true")

	t.Log("nor in the session of an agent")
	l.run("n1", "postgres", "SELECT pg_replication_origin_create('agent'), pg_replication_origin_session_setup('agent')",
		`INSERT INTO healer_ddl.journal VALUES (
			gen_random_uuid(), '{"kind": "statement", "role": "app", "sql": "SELECT public.side_effect()"}')`,
		"DO $$ BEGIN ASSERT current_setting('array_nulls')::boolean; END $$")
}

func TestStatementLeavesNoDeferredTrigger(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for code, refusal := range map[string]string{
		"DROP TRIGGER late ON a; INSERT INTO b VALUES (1)":                   "deferrable trigger",
		"TRUNCATE a; SET CONSTRAINTS ALL DEFERRED; INSERT INTO a VALUES (1)": "pending trigger events",
		"INSERT INTO b VALUES (1); ALTER TABLE b DISABLE TRIGGER late":       "pending trigger events",
	} {
		l := superusers(t)
		l.role = "app"
		l.migrate(`CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY) PARTITION BY LIST (id);
			CREATE TABLE part PARTITION OF b DEFAULT;
			CREATE FUNCTION late() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE CONSTRAINT TRIGGER late AFTER INSERT ON a DEFERRABLE FOR EACH ROW EXECUTE FUNCTION late();
			CREATE CONSTRAINT TRIGGER late AFTER INSERT ON b INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION late();
			ALTER TABLE a ENABLE ALWAYS TRIGGER late; ALTER TABLE b ENABLE ALWAYS TRIGGER late`)
		l.run("n1", "app", "INSERT INTO a VALUES (1); "+whenApplied(code))
		l.stopped(refusal)
	}
}

// Healer's role can apply any record that it likes.
func TestHealersRoleBecomesNoSuperuser(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "healer")
	l.migrate("ALTER TABLE first ADD note text DEFAULT 'x'")
	l.Exec("n1", `SET LOCAL healer.record_ddl = off;
		CREATE TABLE secret (id int PRIMARY KEY, n int); GRANT TRUNCATE ON secret TO app;
		CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit();
		CREATE FUNCTION planted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''it runs as %'', current_user; END'`)
	for refusal, record := range map[string]string{
		"to the owner of public.secret": `{"kind": "statement", "role": "app", "table": "public.secret",
			"late": {"backfills": [{"column": "n"}]}, "sql": "DO 'BEGIN RAISE check_violation; END'"}`,
		"must stay as Healer has made it": `{"kind": "statement", "role": "healer", "sql": "CREATE TRIGGER a BEFORE INSERT ` +
			`ON healer_ddl.journal EXECUTE FUNCTION public.planted(); SELECT healer_ddl.send_passes()"}`,
		"with one value": `{"kind": "missing", "role": "app", "table": "public.first", "values": {"note": "{NULL,x}"}}`,
	} {
		l.refused("healer", `SELECT pg_replication_origin_create(name), pg_replication_origin_session_setup(name)
				FROM concat('forged ', pg_backend_pid()) name; COMMIT;
			INSERT INTO healer_ddl.journal VALUES (gen_random_uuid(), `+db.QuoteLiteral(record)+")", refusal)
	}

	l.Exec("n1", `CREATE ROLE healer_apply_postgres;
		CREATE SUBSCRIPTION planted CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE);
		ALTER SUBSCRIPTION planted OWNER TO healer_apply_postgres`)
	l.refused("healer", "SELECT healer_ddl.subscribe('{planted}')", "must be owner")
	l.run("n1", "healer", "SELECT healer_ddl.uninstall()")
	l.expect("n1", "SELECT subowner::regrole FROM pg_subscription WHERE subname = 'planted'", "healer_apply_postgres")
}

func TestWorkerLetsGoOfItsRowsWhileAnEnumIsLocked(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate("CREATE TYPE mood AS ENUM ('good'); INSERT INTO first VALUES (1)")
	holder := l.session("n2", "postgres").PgConn()
	l.Must(holder.Exec(t.Context(), "BEGIN; ALTER TYPE mood ADD VALUE 'mine'").Close())
	l.run("n1", "postgres", "DELETE FROM first; ALTER TYPE mood ADD VALUE 'bad'")
	l.becomes("n2", "SELECT sum(apply_error_count) > 0 FROM pg_stat_subscription_stats", "true")
	l.Must(holder.Exec(t.Context(), "ROLLBACK").Close())
	l.becomes("n2", "enum_range(NULL::mood)", "{good,bad}")
}

// An apply worker lives for months, and each DDL statement makes it go through all plans that it has.
func TestStatementsLeaveNoPlansBehind(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	conn := l.session("n1", "postgres")
	plansAfter := func(statements int) (plans int) {
		t.Helper()
		_, err := conn.Exec(t.Context(), fmt.Sprintf(`BEGIN; SELECT healer_ddl.begin_own();
			SELECT healer_ddl.run('postgres', 'SELECT 1') FROM generate_series(1, %d); COMMIT`, statements))
		l.Must(err)
		l.Must(conn.QueryRow(t.Context(), "SELECT count(*) FROM pg_backend_memory_contexts WHERE name = 'SPI Plan'").Scan(&plans))
		return plans
	}
	if first, later := plansAfter(10), plansAfter(50); later > first {
		t.Errorf("the session has %d plans after 10 statements, and %d after 50 more", first, later)
	}
}
