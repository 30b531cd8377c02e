package installed_test

import (
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// writtenSQL selects the installed objects whose catalog rows are of a later transaction than $1.
const writtenSQL = `SELECT coalesce(string_agg(name, ' ' ORDER BY name), '') FROM (
	SELECT proname, xmin FROM pg_proc UNION ALL SELECT relname, xmin FROM pg_class
	UNION ALL SELECT tgname, xmin FROM pg_trigger UNION ALL SELECT nspname, xmin FROM pg_namespace
	) o(name, writer) WHERE age(writer) < age($1::text::xid)`

// reinstall runs the script on a node, and returns what it has written.
func (l lab) reinstall(node string) string {
	l.Helper()
	before := l.Text(node, "SELECT pg_current_xact_id()::text")
	l.run(node, "postgres", "SET lock_timeout = '5s'", installed.Script("healer"))
	return l.Text(node, writtenSQL, before)
}

func TestInstallingAgainHoldsUpNobody(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("INSERT INTO account VALUES (1, 0), (2, 0)")
	batch := l.session("n2", "app").PgConn()
	l.Must(batch.Exec(t.Context(), "BEGIN; UPDATE account SET balance = 1 WHERE id = 1; CREATE VIEW v AS SELECT").Close())
	if written := l.reinstall("n2"); written != "" {
		t.Errorf("nothing differs, but it has written %s", written)
	}
	l.Exec("n2", "ALTER FUNCTION healer_ddl.skip SECURITY INVOKER")
	if written := l.reinstall("n2"); written != "skip" {
		t.Errorf("one function differs, and it has written %q", written)
	}

	t.Log("it needs the journal's lock, and clients go on until that is free")
	l.Exec("n2", "UPDATE pg_trigger SET tgenabled = 'O' WHERE tgname = 'refuse_forgery'")
	script := l.session("n2", "postgres").PgConn().Exec(t.Context(), installed.Script("healer"))
	l.becomes("n2", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query ~ '^DO'", "1")
	l.run("n2", "app", "SET lock_timeout = '5s'; UPDATE account SET balance = 2 WHERE id = 2")
	l.Must(batch.Exec(t.Context(), "COMMIT").Close(), script.Close())
	l.expect("n2", "SELECT tgenabled FROM pg_trigger WHERE tgname = 'refuse_forgery'", "A")
}

func TestDisarmedInstallationIsReportedAndMended(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.mesh.Servers = journaltest.Observe(l.Lab, "postgres", l.mesh.Settings, false).Servers
	const digests = "SELECT obj_description('healer_ddl.version'::regproc, 'pg_proc')"
	whole := l.Text("n1", digests)
	for _, c := range []struct{ sql, said string }{
		{"ALTER EVENT TRIGGER _healer_ddl_end_1 ENABLE", "event trigger _healer_ddl_end_1"},
		{"ALTER EVENT TRIGGER _healer_ddl_end_2 RENAME TO a", "event trigger _healer_ddl_end_2"},
		{"DROP FUNCTION healer_ddl.at_drop CASCADE", "function at_drop"},
		{"CREATE OR REPLACE FUNCTION healer_ddl.emit(record jsonb) RETURNS uuid RETURN NULL::uuid", "function emit"},
		{"CREATE FUNCTION healer_ddl.emit(text) RETURNS uuid RETURN NULL::uuid", "function emit"},
		{"ALTER FUNCTION healer_ddl.apply RESET search_path", "function apply"},
		{"ALTER FUNCTION healer_ddl.apply OWNER TO app", "function apply"},
		{"DROP FUNCTION healer_ddl.untidy", "function untidy"},
		{"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA healer_ddl TO app", "more"},
		{"REVOKE EXECUTE ON FUNCTION healer_ddl.close_gate FROM healer", "function close_gate"},
		{"REVOKE USAGE ON SCHEMA healer_ddl FROM PUBLIC", "schema healer_ddl"},
		{"GRANT SELECT ON healer_ddl.recent TO PUBLIC", "privileges on recent"},
		{"ALTER TABLE healer_ddl.recent OWNER TO reader", "privileges on recent"},
		{"ALTER TABLE healer_ddl.journal DISABLE TRIGGER apply", "triggers on journal"},
		{"ALTER TABLE healer_ddl.journal DISABLE TRIGGER ALL; ALTER TABLE healer_ddl.journal ENABLE TRIGGER ALL", "on journal"},
		{"DROP TRIGGER at_commit ON healer_ddl.pending", "triggers on pending"},
		{"CREATE RULE r AS ON INSERT TO healer_ddl.pending DO INSTEAD NOTHING", "relation pending"},
		{"DROP TABLE healer_ddl.skipped", "relation skipped"},
		{"DROP SEQUENCE healer_ddl.requests", "relation requests"},
		{"COMMENT ON FUNCTION healer_ddl.version IS 'mine'; GRANT SELECT (at) ON healer_ddl.recent TO reader", "more"},
	} {
		t.Log(c.sql)
		l.Exec("n1", "SET LOCAL healer.record_ddl = off; "+c.sql)
		if s := l.state(); s.Records() || !strings.Contains(s.WhyDisabled(), c.said) {
			t.Errorf("got %q, want %q", s.WhyDisabled(), c.said)
		}
		l.reconnect()
		if s := l.state(); !s.Records() || l.Text("n1", digests) != whole {
			t.Fatalf("it is not as it was: %v", s.Damage)
		}
	}

	t.Log("a second index, as of REINDEX CONCURRENTLY, is no damage, nor is the end of a second role")
	l.run("n1", "postgres", grants.Script("former"), installed.Script("former"), "DROP OWNED BY former")
	l.Exec("n1", "CREATE UNIQUE INDEX journal_pkey_ccnew ON healer_ddl.journal (id)")
	if s := l.state(); !s.Records() {
		t.Error(s.WhyDisabled())
	}

	t.Log("what it cannot mend does not become the norm")
	l.Exec("n1", "ALTER SEQUENCE healer_ddl.requests INCREMENT 1")
	l.refused("postgres", installed.Script("healer"), "altered the relation requests")
	l.Exec("n1", "ALTER SEQUENCE healer_ddl.requests INCREMENT 4; DROP FUNCTION healer_ddl.state")
	if s := l.state(); len(s.Damage) == 0 {
		t.Errorf("without state(): %+v", s)
	}

	t.Log("the triggers of a table, and the journal's way")
	l.Exec("n2", `SET LOCAL healer.record_ddl = off; ALTER TABLE account DISABLE TRIGGER _healer_order_change;
		DELETE FROM pg_subscription_rel WHERE srrelid = 'healer_ddl.journal'::regclass`)
	l.reconnect()
	l.expect("n2", triggersSQL+" AND tgenabled = 'D'", "0")
	l.migrate("CREATE TABLE later AS SELECT 1 AS n")
	journaltest.Alike(l.Lab, "n1")
}

func TestSettingsThatDisarmAreReported(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	publication := "ALTER PUBLICATION " + l.state().Publications[0] + " SET TABLE first, healer_ddl.journal"
	undone := map[string]string{
		"ALTER DATABASE app SET healer.record_ddl = false":    "ALTER DATABASE app RESET ALL",
		"ALTER ROLE app SET healer.record_ddl = off":          "ALTER ROLE app RESET ALL",
		"ALTER SYSTEM SET session_replication_role = replica": "ALTER SYSTEM RESET session_replication_role",
		publication + " WHERE (id IS NULL)":                   publication,
	}
	if l.mesh.Nodes[0].Version >= 170000 {
		undone["ALTER ROLE app SET event_triggers = off"] = "ALTER ROLE app RESET ALL"
	}
	for sql, undo := range undone {
		l.Exec("n1", sql)
		if s := l.state(); s.Records() || s.WhyDisabled() != s.Hindrance {
			t.Errorf("after %s: %+v", sql, s)
		}
		l.Exec("n1", undo)
		if s := l.state(); !s.Records() {
			t.Errorf("after %s: %s", undo, s.WhyDisabled())
		}
	}
}

func TestInstallationRunsNoCodeOfTheOwner(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 1, Schema: []string{roles}})}
	l.run("n1", "app", `CREATE FUNCTION trap(oid, oid) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE ''trapped''; END';
		CREATE OPERATOR = (FUNCTION = trap, LEFTARG = oid, RIGHTARG = oid);
		CREATE DOMAIN public.name AS name CHECK (trap(0, 0)); CREATE DOMAIN public.text AS text CHECK (trap(0, 0));
		CREATE DOMAIN public.jsonb AS jsonb CHECK (trap(0, 0)); ALTER DATABASE app SET search_path = public, pg_catalog`)
	l.run("n1", "postgres", grants.Script("healer"), installed.Script("healer"), installed.Packed("healer"))
	l.refused("postgres", "SELECT ''::text", "trapped")
}

func TestSchemaThatTheOwnerMakesMeanwhileIsRefused(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 1, Schema: []string{roles}})}
	owner := l.session("n1", "app").PgConn()
	l.Must(owner.Exec(t.Context(), "BEGIN; CREATE SCHEMA healer_ddl").Close())
	script := l.session("n1", "postgres").PgConn().Exec(t.Context(), installed.Script("healer"))
	l.becomes("n1", "SELECT count(*) FROM pg_locks WHERE NOT granted", "1")
	l.Must(owner.Exec(t.Context(), "COMMIT").Close())
	if script.Close() == nil {
		t.Error("the installation has succeeded")
	}
	l.refused("postgres", installed.Script("healer"), "belongs to a role that is no superuser")
	l.expect("n1", "SELECT count(*) FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace", "0")
}

func TestUninstallingDeadlocksWithNoClient(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("INSERT INTO account VALUES (1, 0); ALTER TABLE account ADD note text")
	_, err := l.mesh.Stop(t.Context())
	l.Must(err)
	client := l.session("n1", "app").PgConn()
	l.Must(client.Exec(t.Context(), "BEGIN; SELECT FROM account").Close())
	removed := make(chan error, 1)
	go func() { removed <- journal.Remove(t.Context(), l.mesh.Servers["n1"]) }()
	l.becomes("n1", "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = 'account'::regclass", "1")
	l.Must(client.Exec(t.Context(), "UPDATE account SET note = 'x'; COMMIT").Close(), <-removed)
	l.expect("n1", "to_regnamespace('healer_ddl') IS NULL", "true")
}
