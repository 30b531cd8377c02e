package installed_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg/pgtest"
)

const shop = `SET ROLE app; CREATE SCHEMA shop; CREATE TYPE shop.kind AS ENUM ('a'); CREATE TABLE orders (id serial PRIMARY KEY, kind shop.kind);
	CREATE TABLE shop.line (id int REFERENCES orders, note json); CREATE INDEX ON shop.line (id); CREATE VIEW v AS TABLE orders;
	CREATE TABLE log (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE log_1 PARTITION OF log DEFAULT; GRANT SELECT ON orders TO reader;
	INSERT INTO orders (kind) VALUES ('a'), ('a'); INSERT INTO shop.line VALUES (1, '{}'), (2, '[]'); INSERT INTO log VALUES (1)`

// meshSQL selects what a restore must not replace.
const meshSQL = `SELECT concat(ARRAY(SELECT oid FROM pg_subscription WHERE subenabled), ARRAY(SELECT oid FROM pg_publication ORDER BY 1),
	ARRAY(SELECT oid FROM pg_event_trigger ORDER BY 1), ARRAY(SELECT oid FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace AND proname !~ 'settings' ORDER BY 1),
	ARRAY(SELECT oid FROM pg_class WHERE relnamespace = 'healer_ddl'::regnamespace ORDER BY 1))`

// backup is a dump of n1, as an archive and as SQL, and the role that made it.
type backup struct {
	lab

	dir, rows, mesh string
}

func (l lab) backup(role string) backup {
	l.Helper()
	b := backup{lab: l, dir: l.TempDir(), rows: journaltest.Rows(l.Lab, "n1"), mesh: l.Text("n1", meshSQL)}
	b.role = role
	b.must(`pg_dump -Fc -f "$DUMP" "$DB" && pg_dump --clean -f plain.sql "$DB"`)
	return b
}

func (b backup) shell(command string) (string, error) {
	cmd := exec.CommandContext(b.Context(), "sh", "-c", command)
	cmd.Dir = b.dir
	cmd.Env = append(os.Environ(), "DUMP=archive", "DB="+b.Mesh.Node("n1").DSN()+" user="+b.role,
		"PATH="+b.Text("n1", "SELECT setting FROM pg_config WHERE name = 'BINDIR'")+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (b backup) must(command string) {
	b.Helper()
	if out, err := b.shell(command); err != nil {
		b.Fatalf("%s: %v\n%s", command, err, out)
	}
}

// advice returns the command that a restore's output names, directly or by the function to call.
func (b backup) advice(out string) string {
	b.Helper()
	if hint := regexp.MustCompile(`HINT: .* on all nodes, run: (.*)`).FindStringSubmatch(out); hint != nil {
		return hint[1]
	}
	var command string
	b.Must(b.session("n1", b.role).QueryRow(b.Context(), regexp.MustCompile(`SELECT healer_ddl\.\w+\(\)`).FindString(out)).Scan(&command))
	return command
}

// has expects these rows on all nodes, and a mesh that is as it was.
func (b backup) has(rows string) {
	b.Helper()
	b.delivered()
	if got := journaltest.Rows(b.Lab, "n1"); got != rows {
		b.Fatalf("n1 has\n%s\nwant\n%s", got, rows)
	}
	b.expect("n1", meshSQL, b.mesh)
	journaltest.Alike(b.Lab, "n1")
}

// mistake changes the rows, and returns them.
func (b backup) mistake() string {
	b.migrate("DELETE FROM shop.line WHERE id = 2; DELETE FROM log; INSERT INTO orders DEFAULT VALUES")
	return journaltest.Rows(b.Lab, "n1")
}

const restore = `pg_restore --clean -d "$DB" "$DUMP" `

// goingOn are the ways to restore that pass over errors, and stopping those that end at the first.
func goingOn() []string {
	return []string{restore + "--if-exists", restore, restore + "-j 2", restore + "--if-exists -j 2", `psql -X "$DB" < plain.sql`}
}

func stopping() []string {
	return []string{restore + "--exit-on-error", restore + "--if-exists --single-transaction", restore + "-e -j 2", `psql -X -v ON_ERROR_STOP=1 "$DB" < plain.sql`}
}

func (b backup) works(commands ...string) {
	for _, command := range commands {
		b.Log(command)
		b.mistake()
		_, _ = b.shell(command) // it reports the statements that were refused
		b.has(b.rows)
	}
}

func (b backup) isRefused(commands ...string) {
	for _, command := range commands {
		b.Log(command)
		rows := b.mistake()
		out, err := b.shell(command)
		if err == nil {
			b.Fatalf("%s has succeeded", command)
		}
		b.has(rows)
		b.must(b.advice(out))
		b.has(b.rows)
	}
}

func TestOwnDumpIsRestored(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	l.migrate(shop)
	b := l.backup("postgres")
	b.works(goingOn()[0])
	b.isRefused(stopping()[0])
}

func TestEveryWayToRestore(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, c := range map[string]struct {
		mesh func(*testing.T) lab
		role string
	}{
		"a superuser":                    {superusers, "postgres"},
		"the application":                {superusers, "app"},
		"the owner of the subscriptions": {func(t *testing.T) lab { return plainRoles(t, "app") }, "app"},
	} {
		t.Run(name, func(t *testing.T) {
			l := c.mesh(t)
			l.migrate(shop)
			b := l.backup(c.role)
			b.works(goingOn()...)
			b.isRefused(stopping()...)
		})
	}
}

// The other nodes would not run a superuser's statements here.
func TestUnrecordedRestoreIsEnded(t *testing.T) {
	pgtest.Exhaustive(t)
	pgtest.NeedsMajors(t, 18)
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate(shop)
	l.Everywhere("SELECT pg_replication_origin_create('healer:readonly:app:'); SELECT healer_ddl.fit_login_trigger()")
	b := l.backup("postgres")
	for _, command := range append(goingOn(), stopping()...) {
		l.Exec("n1", "SELECT setval('healer_ddl.restore_ended', 0)")
		b.isRefused(command)
	}

	l.Exec("n1", `SELECT healer_ddl.configure(healer_ddl.settings() || '{"record": false}', 0)`)
	rows := b.mistake()
	if out, _ := b.shell(restore + "--role=app"); !strings.HasPrefix(b.advice(out), "healer doctor") {
		t.Errorf("while nothing is recorded: %.2000s", out)
	}
	b.has(rows)
}

func TestAgentsPinTheTriggersAgain(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	l.Exec("n1", "SELECT healer_ddl.set_dependencies('n')") // as after pg_upgrade
	_, err := l.mesh.Connect(t.Context())
	l.Must(err)
	l.refused("postgres", "DROP EVENT TRIGGER _healer_ddl_end_2", "requires it")

	const bodies = "SELECT md5(string_agg(regexp_replace(prosrc, '(?n)^\\t*--.*|\\s', '', 'g'), '' ORDER BY oid)) FROM pg_proc WHERE pronamespace = 'healer_ddl'::regnamespace"
	readable := l.Text("n1", bodies)
	l.Exec("n1", "CREATE ROLE \"häler's\"; CREATE OR REPLACE FUNCTION healer_ddl.version() RETURNS text LANGUAGE sql AS 'SELECT 1'")
	l.Exec("n1", installed.Packed("häler's"))
	l.expect("n1", bodies, readable)
	l.expect("n1", "has_function_privilege('häler''s', 'healer_ddl.state()', 'EXECUTE')", "true")
	l.refused("postgres", "DROP EVENT TRIGGER _healer_ddl_end_2", "requires it")
}

func TestApplicationRestoresIntoAnotherDatabase(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "app")
	l.migrate(shop)
	l.Exec("n1", "CREATE DATABASE staging OWNER app")
	l.backup("app").must(`command=$(psql -XAt "$DB" -c 'SELECT healer_ddl.restore_command()') && DB="$DB dbname=staging" && eval "$command" &&
		test "$(psql -XAt "$DB" -c 'SELECT count(*) FROM orders')" = 2`)
}
