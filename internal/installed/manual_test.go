package installed_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/migration/journal/journaltest"
	copied "healer/internal/data/roles"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// manual returns the text of docs/reference/privileges.md between two strings.
func manual(t *testing.T, from, to string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/privileges.md")
	_, text, found := strings.Cut(string(page), from)
	if !found {
		t.Fatalf("the page lacks %q; error %v", from, err)
	}
	text, _, _ = strings.Cut(text, to)
	return text
}

// listed returns each function in the table under a heading, with the second cell of its row.
func listed(t *testing.T, heading string) (lines []string) {
	t.Helper()
	section := manual(t, "### "+heading, "\n#")
	for _, row := range regexp.MustCompile("(?m)^\\| (`.*?) \\| (.*?) \\|").FindAllStringSubmatch(section, -1) {
		for function := range strings.SplitSeq(row[1], ", ") {
			lines = append(lines, strings.ReplaceAll(function+": "+row[2], "`", ""))
		}
	}
	slices.Sort(lines)
	return lines
}

const definersSQL = `SELECT proname, CASE
		WHEN 'search_path=pg_catalog, pg_temp' = ANY (proconfig) IS NOT TRUE THEN 'lacks a search path'
		WHEN has_function_privilege('public', oid, 'EXECUTE') THEN 'everybody'
		WHEN has_function_privilege('healer', oid, 'EXECUTE') THEN 'Healer''s role'
		WHEN has_function_privilege('reader', oid, 'EXECUTE') THEN 'Healer''s role, with roles.follow'
		WHEN prorettype IN ('trigger'::regtype, 'event_trigger'::regtype) THEN 'triggers'
		ELSE 'nobody' END
	FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace AND prosecdef`

// catalogWritesSQL assumes that a write to a computed name goes to each catalog that the function has in a string.
const catalogWritesSQL = `SELECT proname, string_agg(relname, ', ' ORDER BY relname)
	FROM pg_proc, pg_class, concat('(update|(insert|merge)\s+into|delete\s+from)\s+(only\s+)?(pg_catalog\.)?') verb
	WHERE pronamespace = 'healer_ddl'::regnamespace AND relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'
		AND CASE WHEN strpos(prosrc, relname) = 0 THEN false
			WHEN prosrc ~* (verb || relname || '\M') THEN true
			ELSE prosrc ~* (verb || '%') AND prosrc ~ (quote_literal(relname) || '(?!::)') END
	GROUP BY proname`

func TestManualListsWhatIsPrivileged(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 1, Schema: []string{roles}})
	l.Exec("n1", installed.Script("healer")+";"+copied.Grant("reader", nil))
	for heading, sql := range map[string]string{
		"Functions that run as a superuser": definersSQL,
		"Direct writes to catalogs":         catalogWritesSQL,
	} {
		present := pgtest.Value[[]string](l, "n1", "SELECT array_agg(f || ': ' || v) FROM ("+sql+") t(f, v)")
		slices.Sort(present)
		if diff := cmp.Diff(listed(t, heading), present); diff != "" {
			t.Errorf("%s (-listed +installed):\n%s", heading, diff)
		}
	}
}

func emergencySwitch(t *testing.T) string {
	t.Helper()
	return manual(t, "```sql\n", "```")
}

// breakSQL makes the function of every trigger fail.
const breakSQL = `DO $$ DECLARE f record; BEGIN
	ALTER EVENT TRIGGER _healer_ddl_start_1 DISABLE; ALTER EVENT TRIGGER _healer_ddl_start_2 DISABLE;
	ALTER EVENT TRIGGER _healer_ddl_end_1 DISABLE; ALTER EVENT TRIGGER _healer_ddl_end_2 DISABLE;
	FOR f IN SELECT oid::regproc, prorettype::regtype FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace
		AND prorettype IN ('trigger'::regtype, 'event_trigger'::regtype)
	LOOP
		EXECUTE format('CREATE OR REPLACE FUNCTION %s() RETURNS %s LANGUAGE plpgsql AS %L',
			f.oid, f.prorettype, 'BEGIN RAISE ''broken''; END');
	END LOOP;
	ALTER EVENT TRIGGER _healer_ddl_start_2 ENABLE ALWAYS; ALTER EVENT TRIGGER _healer_ddl_end_2 ENABLE ALWAYS;
END $$`

func TestEmergencySwitch(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.mesh.Servers = journaltest.Observe(l.Lab, "postgres", l.mesh.Settings, false).Servers
	l.migrate("INSERT INTO account VALUES (1, 10), (2, 20); ALTER TABLE account ADD note text")
	open := l.session("n2", "app").PgConn()
	l.Must(open.Exec(t.Context(), "BEGIN; INSERT INTO person VALUES (1, 'a', 0)").Close())
	l.Everywhere(breakSQL)
	l.refused("app", "INSERT INTO account VALUES (9, 0)", "broken")
	l.refused("app", "CREATE INDEX ON account (balance)", "broken")

	l.Everywhere(emergencySwitch(t))
	l.reconnect()
	l.Exec("n1", installed.OwnScript()) // of an agent that has read the state just before
	if s := l.state(); !s.Off || s.Records() {
		t.Errorf("after the turn of an agent that is a superuser: %+v", s)
	}
	l.expect("n1", suitsOldAgents, "true")
	l.Must(open.Exec(t.Context(), `SELECT healer_ddl.lock_table('account'); UPDATE person SET n = 1;
		UPDATE account SET note = 'x'; DELETE FROM account WHERE id = 2; INSERT INTO account VALUES (3, 30);
		COMMIT`).Close())
	l.Everywhere("ALTER TABLE account ALTER balance TYPE bigint")
	l.delivered()
	l.expect("n3", "SELECT string_agg(a::text, ' ' ORDER BY id) FROM account a", "(1,10,x) (3,30,)")

	t.Log("with a BEFORE trigger, even a disabled one, this UPDATE would wait for the check of a foreign key")
	l.Must(open.Exec(t.Context(), "BEGIN; SELECT FROM account FOR KEY SHARE").Close())
	l.run("n2", "app", "SET lock_timeout = '5s'; UPDATE account SET id = id")
	l.Must(open.Exec(t.Context(), "COMMIT").Close())
	l.expect("n2", "SELECT count(*) FROM pg_trigger WHERE tgname ~ 'healer'", "0")

	l.Everywhere(installed.Script("healer"))
	l.reconnect()
	l.migrate("CREATE TABLE later AS TABLE account")
	l.overtake("UPDATE account SET balance = 1", "UPDATE account SET balance = balance + 1")
	l.link("n1", "ENABLE")
	l.delivered()
	l.expect("n3", "SELECT sum(balance) FROM account", "4")
	journaltest.Alike(l.Lab, "n1")
}

func TestEmergencySwitchOnAReadOnlyNode(t *testing.T) {
	pgtest.Exhaustive(t)
	pgtest.NeedsMajors(t, 18)
	t.Parallel()
	l := plainRoles(t, "app")
	l.Everywhere("SELECT pg_replication_origin_create('healer:readonly:app:'); SELECT healer_ddl.fit_login_trigger()")
	admin := l.session("n2", "postgres").PgConn()
	l.Must(admin.Exec(t.Context(), emergencySwitch(t)).Close())
	l.expect("n2", `healer_ddl.login_state() @> '{"wanted": true, "enabled": true}'`, "true")
	for line := range strings.Lines(manual(t, "apply.\n\n```sql\n", "```")) {
		l.Must(admin.Exec(t.Context(), line).Close())
	}
	l.expect("n2", `pg_read_file('postgresql.auto.conf') ~ 'read_only = .on.'`, "true")
	l.expect("n2", `healer_ddl.login_state() @> '{"wanted": false, "enabled": false}'`, "true")
	l.migrate("CREATE TABLE applied AS SELECT 1 AS n")
	l.expect("n2", "TABLE applied", "1")

	l.Must(admin.Exec(t.Context(), strings.Replace(emergencySwitch(t), "ARRAY[", "ARRAY['apply', ", 1)).Close())
	l.migrate("CREATE VIEW discarded AS SELECT; INSERT INTO first VALUES (1)")
	l.expect("n2", "SELECT to_regclass('discarded') IS NULL FROM first", "true")

	l.Exec("n1", emergencySwitch(t))
	l.Exec("n1", "ALTER TABLE healer_ddl.journal ADD CHECK (true)")
	l.refused("postgres", installed.Script("healer"), "must stay as Healer has made it")
}
