package installed_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// usesSQL selects each way to use each installed object, with a statement that tries it. No argument is a constant,
// or the planner would skip the call of a strict function.
const usesSQL = `SELECT jsonb_object_agg(sql, use) FROM (
	SELECT proname || ': call', format('SELECT %s(%s)', oid::regproc, array_to_string(ARRAY(
		SELECT format('(SELECT NULL::%s)', type::regtype) FROM unnest(proargtypes) type), ', '))
	FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace
	UNION ALL SELECT relname || ': ' || use, format(form, c.oid::regclass, attname)
	FROM pg_class c JOIN pg_attribute ON (attrelid, attnum) = (c.oid, 1) JOIN (VALUES
		('rSvmp', 'read', 'TABLE %s'), ('rvp', 'write', 'INSERT INTO %s DEFAULT VALUES'),
		('rvp', 'write', 'UPDATE %s SET %I = NULL'), ('rvp', 'write', 'DELETE FROM %s'), ('rp', 'write', 'TRUNCATE %s'),
		('rvp', 'lock', 'LOCK %s IN SHARE MODE'), ('S', 'set', 'SELECT nextval(%L)'), ('S', 'set', 'SELECT setval(%L, 0)')
	) u(kinds, use, form) ON strpos(kinds, relkind::text) > 0 WHERE relnamespace = 'healer_ddl'::regnamespace
	UNION ALL SELECT 'healer_ddl: create', 'CREATE TABLE healer_ddl.mine ()') uses(use, sql)`

// allowed tries all uses as a role, and returns those that are not refused for want of a privilege on the object itself.
func (l lab) allowed(role string) (uses []string) {
	l.Helper()
	conn := l.session("n1", role).PgConn()
	for sql, use := range pgtest.Value[map[string]string](l.Lab, "n1", usesSQL) {
		err := conn.Exec(l.Context(), "BEGIN; "+sql).Close()
		object, _, _ := strings.Cut(use, ":")
		if !postgres.Is(postgres.Wrap("n1", err), "42501") || !strings.Contains(err.Error(), object+" (SQLSTATE") {
			uses = append(uses, use)
		}
		l.Must(conn.Exec(l.Context(), "ROLLBACK").Close())
	}
	return slices.Compact(slices.Sorted(slices.Values(uses)))
}

func TestOtherRolesMayUseOnlyWhatIsListed(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.Everywhere("CREATE ROLE loader LOGIN IN ROLE pg_write_all_data")
	l.migrate("SET ROLE app; CREATE TABLE document (body json)") // it gets functions of its own
	l.reconnect()
	want := listed(t, "What other roles may use")
	if diff := cmp.Diff(want, l.allowed("reader")); diff != "" {
		t.Errorf("a guest (-listed +allowed):\n%s", diff)
	}
	for _, use := range l.allowed("app") {
		if !slices.Contains(want, use) && !strings.HasSuffix(use, ": read") {
			t.Errorf("the owner, who may dump the database, is allowed %s", use)
		}
	}
	for _, use := range l.allowed("loader") {
		if strings.HasSuffix(use, ": write") && use != "journal: write" { // it has no row to update or delete
			t.Errorf("pg_write_all_data is allowed %s", use)
		}
	}
	l.refused("loader", "INSERT INTO healer_ddl.journal DEFAULT VALUES", "only Healer's event triggers")

	t.Log("the owner of the database cannot read what another role writes")
	l.migrate("CREATE TABLE salary (id int PRIMARY KEY); ALTER TABLE salary ADD pin text; UPDATE salary SET pin = '4711'")
	l.expect("n1", "SELECT count(*) FROM healer_ddl.recent r WHERE content::text ~ 'pin = .4711'", "0")
	l.Exec("n1", installed.Script("healer"))
	if diff := cmp.Diff(want, l.allowed("app")); diff != "" {
		t.Errorf("an owner who cannot dump the database (-listed +allowed):\n%s", diff)
	}

	t.Log("what is listed gives a guest nothing")
	l.refused("reader", "SELECT healer_ddl.lock_table('salary')", "must be owner")
	l.refused("reader", `CREATE TEMP VIEW v WITH (security_invoker) AS SELECT FROM salary;
		SELECT healer_ddl.lock_table('v')`, "v is not a table")
	l.refused("reader", "SELECT healer_ddl.lock_table(to_regclass('sallary'))", "cannot lock NULL: there is no such table")
	l.refused("reader", "SELECT healer_ddl.lock_elsewhere('salary')", "has not locked")
	l.Exec("n1", `INSERT INTO healer_ddl.staged VALUES ('["secret"]')`)
	l.run("n1", "reader", `DO $$ BEGIN
		ASSERT healer_ddl.filling('salary'::regclass, '["pin"]') IS NULL AND NOT EXISTS (SELECT healer_ddl.staged_rows());
		ASSERT NOT healer_ddl.lacks_record('1000');
		ASSERT pg_current_xact_id_if_assigned() IS NULL;
	END $$`)
}

// settings returns the names of the custom settings that the source may use, and those that release 0.7 did.
// A name that ends in an underscore is completed by the replication origins.
func (l lab) settings() (names []string) {
	const earlier = `'healer_ddl.depth' 'healer_ddl.state' 'healer_ddl.counts' 'healer_ddl.oid' 'healer_ddl.filling'
		'healer_ddl.covered_' 'healer_ddl.after_' 'healer_ddl.lock_agent'`
	objects := pgtest.Value[[]string](l.Lab, "n2", `SELECT array_agg('healer_ddl.' || name) FROM healer_ddl.installed_objects()`)
	origins := pgtest.Value[[]string](l.Lab, "n2", `SELECT array_agg(roname) || array_agg(roident::text) FROM pg_replication_origin`)
	used := regexp.MustCompile(`(SET (?:LOCAL )?|current_setting\('|set_config\('|')(healer\w*\.\w+)`)
	source := installed.Script("healer") + strings.ReplaceAll(earlier, "'healer", "SET healer")
	for _, m := range used.FindAllStringSubmatch(source, -1) {
		switch name := m[2]; {
		case name == "healer.record_ddl", name == "healer.lock_writes": // they are meant for clients
		case m[1] == "'" && slices.Contains(objects, name):
		case strings.HasSuffix(name, "_"):
			for _, origin := range origins {
				names = append(names, name+origin)
			}
		default:
			names = append(names, name)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// meddled is a migration, with a call of meddle() between its statements and within them.
const meddled = `SELECT meddle(); CREATE FUNCTION who() RETURNS name SECURITY DEFINER RETURN current_user;
	SELECT meddle(); CREATE EXTENSION tcn;
	SELECT meddle(); CREATE TABLE made AS SELECT 1 AS id, meddle() AS n;
	SELECT meddle(); ALTER TABLE made ADD PRIMARY KEY (id), ADD r float DEFAULT random() + meddle(), ADD note text;
	SELECT meddle(); UPDATE made SET note = 'filled';
	SELECT meddle(); UPDATE made SET n = n + meddle() WHERE id = 1;
	DO $$ BEGIN EXECUTE 'CREATE VIEW a AS SELECT; SELECT meddle(); CREATE VIEW b AS SELECT'; END $$`

func TestNoSettingDecidesAnything(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("INSERT INTO account VALUES (1, 0); GRANT SELECT, UPDATE ON account TO reader")
	names := l.settings()
	if !slices.Contains(names, "healer_ddl.hint") || !slices.Contains(names, "healer_ddl.role") {
		t.Fatalf("the source seems to use only %v", names)
	}
	for _, value := range []string{"''", "'postgres'", "'(0,1)'", "'-1'", "pg_current_xact_id()::text"} {
		t.Log(value)
		l.migrate(fmt.Sprintf(`CREATE OR REPLACE FUNCTION meddle() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
			PERFORM set_config(name, %s, false) FROM unnest('{%s}'::text[]) name;
			SET application_name = 'healer: awaiting migrations';
			SET quote_all_identifiers = on;
			RETURN 1;
		END $$`, value, strings.Join(names, ",")), meddled)
		l.run("n1", "reader", "SELECT meddle(); CREATE TEMP TABLE account (); ALTER TABLE account ADD n int")
		l.expect("n2", "concat(who(), ' ', to_regclass('b'), ' ', to_regproc('triggered_change_notification') IS NULL)", "app b f")
		l.expect("n2", "SELECT made FROM made", l.Text("n1", "SELECT made::text FROM made"))
		l.migrate("DROP FUNCTION who; DROP EXTENSION tcn; DROP TABLE made; DROP VIEW a, b; UPDATE account SET balance = 1")
		version := l.Text("n2", "SELECT xmin::text FROM account")
		l.run("n2", "reader", "SELECT meddle(); UPDATE account SET balance = 2")
		l.expect("n2", "SELECT last_value > "+version+" FROM healer_ddl.covered", "true")
		l.delivered()
	}
	l.delivered()
	journaltest.Alike(l.Lab, "n1")
}

// Each of these would be a way for a client to be taken for Healer, or to keep it waiting.
func TestSourceTrustsNoNameAndAwaitsNoAdvisoryLock(t *testing.T) {
	t.Parallel()
	function := regexp.MustCompile(`(?ms)^CREATE OR REPLACE FUNCTION healer_ddl\.(\w+)\(.*?^(END )?\$\$;`)
	for pattern, want := range map[string][]string{
		// It gives up after two milliseconds.
		`pg_advisory(_xact)?_lock`: {"let_through"},
		// They check the role, the role's own restore, an agent's own name, and that the session is an applier or a gate.
		`[( ]application_name(,| [!=~]+ '[^'])|current_setting\('application_name`: {
			"agent_sessions", "follows_ended_restore", "serves", "steer_gates",
		},
		`(current_setting|choice)\('healer`: {"caller", "find_notes", "locks_writes", "note_failed_write", "opts_out", "order_statement"},
	} {
		var got []string
		uses := regexp.MustCompile(pattern)
		for _, m := range function.FindAllStringSubmatch(installed.Script("healer"), -1) {
			if uses.MatchString(strings.ReplaceAll(m[0], "SET application_name", "")) {
				got = append(got, m[1])
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%s is in %v, want %v", pattern, got, want)
		}
	}
}
