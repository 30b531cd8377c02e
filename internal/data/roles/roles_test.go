package roles_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/roles"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// lab has a Healer that is no superuser, and servers that log and count all they can.
type lab struct {
	pgtest.Lab
	roles roles.Mesh
}

func newLab(t *testing.T) lab {
	t.Helper()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{
		Schema: []string{`CREATE ROLE healer LOGIN REPLICATION IN ROLE pg_read_all_stats; CREATE ROLE web LOGIN PASSWORD 'old'; CREATE ROLE leaver LOGIN;
			CREATE ROLE loader IN ROLE pg_execute_server_program; CREATE TABLE invoice (id int PRIMARY KEY); CREATE EXTENSION pg_stat_statements`},
		Conf: map[string]string{"log_statement": "all", "shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track": "all"},
	})}
	l.Everywhere(grants.Script("healer") + installed.Script("healer") + ";" + roles.Grant("healer", []string{"mine"}))
	m := journaltest.Connect(l.Lab, "healer", journal.Settings{Record: true, Roles: true}, false)
	l.roles = roles.Mesh{Servers: m.Servers, Local: []string{"mine"}, Copy: true}
	l.follow("n1", 1, "n2", "n3")
	return l
}

const unrecorded = "SET LOCAL healer.record_ddl = off; "

func (l lab) lead(primary string, term uint64) roles.State {
	l.Helper()
	led, _, err := l.roles.Lead(l.Context(), primary, term, roles.State{})
	l.Must(err)
	return led
}

func (l lab) expect(node, query, want string) {
	l.Helper()
	if got := l.Text(node, query); got != want {
		l.Errorf("%s has\n%s\nwant\n%s", node, got, want)
	}
}

// paste runs the SQL of a remedy.
func (l lab) paste(node, remedy string) {
	l.Helper()
	_, sql, _ := strings.Cut(remedy, "as a superuser: ")
	l.Exec(node, sql)
}

// follow does what the primary's agent does, and returns its findings.
func (l lab) follow(primary string, term uint64, nodes ...string) (found string) {
	l.Helper()
	led, _, err := l.roles.Lead(l.Context(), primary, term, roles.State{})
	l.Must(err)
	left := map[string][]roles.Change{}
	for _, node := range nodes {
		left[node], err = l.roles.Follow(l.Context(), node, led)
		l.Must(err)
	}
	for _, f := range l.roles.Findings(left) {
		found += f.Code + ": " + f.Detail + "\n"
	}
	return found
}

const everything = `SELECT string_agg(line, E'\n' ORDER BY line) FROM (
	SELECT (to_jsonb(a) - 'oid')::text FROM pg_authid a WHERE oid >= 16384
	UNION ALL SELECT concat_ws(' ', roleid::regrole, member::regrole, grantor::regrole, admin_option, inherit_option, set_option) FROM pg_auth_members
	UNION ALL SELECT concat_ws(' ', setrole::regrole, setdatabase = 0, unnest(setconfig)) FROM pg_db_role_setting
	UNION ALL SELECT unnest(datacl)::text FROM pg_database UNION ALL SELECT unnest(relacl)::text FROM pg_class WHERE relname = 'invoice'
	UNION ALL SELECT defaclacl::text FROM pg_default_acl UNION ALL SELECT description FROM pg_shdescription) lines(line)`

func (l lab) alike(a, b string) {
	l.Helper()
	if got, want := l.Text(b, everything), l.Text(a, everything); got != want {
		l.Fatalf("%s has\n%s\nbut %s has\n%s", b, got, a, want)
	}
}

func TestRolesFollow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	for _, sql := range []string{
		`ALTER ROLE web PASSWORD 'new' CONNECTION LIMIT 5 VALID UNTIL '2040-01-01 12:00+09'; ALTER ROLE leaver NOLOGIN`,
		`SET LOCAL password_encryption = md5; CREATE ROLE "O'Neil ""x""" LOGIN NOINHERIT CREATEDB PASSWORD 'weak' IN ROLE web, pg_monitor`,
		`CREATE ROLE auditor; GRANT SELECT ON invoice TO auditor; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO auditor`,
		`ALTER ROLE auditor RENAME TO inspector; GRANT UPDATE ON invoice TO inspector`,
		`ALTER ROLE inspector RENAME TO reviewer`,
		`ALTER ROLE reviewer RENAME TO former; CREATE ROLE reviewer LOGIN`,
		`ALTER ROLE former RENAME TO x; ALTER ROLE reviewer RENAME TO former; ALTER ROLE x RENAME TO reviewer`,
		`DROP ROLE former; CREATE ROLE former; GRANT DELETE ON invoice TO former`,
		`CREATE ROLE boss CREATEROLE; SET LOCAL ROLE boss; CREATE ROLE team; GRANT team TO web WITH ADMIN OPTION, SET FALSE`,
		`ALTER DATABASE app SET search_path = "$user", "a, b", public; ALTER ROLE web SET "app.Secret" = 'it''s=1'; ALTER ROLE web IN DATABASE app SET search_path = ''`,
		`ALTER DATABASE app SET TimeZone = 'Asia/Tokyo'; ALTER ROLE web SET DateStyle = 'SQL, DMY'`,
		`GRANT CONNECT ON DATABASE app TO healer, web; REVOKE ALL ON DATABASE app FROM PUBLIC`,
		`ALTER ROLE web RESET ALL; ALTER ROLE web PASSWORD NULL; REVOKE team FROM web GRANTED BY boss; DROP OWNED BY reviewer; DROP ROLE reviewer, leaver`,
		`CREATE ROLE brief; GRANT SELECT ON invoice TO brief; REVOKE ALL ON invoice FROM brief; DROP ROLE brief`,
	} {
		l.Exec("n1", sql)
		l.CaughtUp()
		if found := l.follow("n1", 1, "n2"); found != "" {
			t.Fatalf("after %s: %s", sql, found)
		}
		l.alike("n1", "n2")
	}
	const hashes = `SCRAM-SHA-256\$\d|md5[0-9a-f]{32}`
	if l.Text("n2", "SELECT (EXISTS (SELECT FROM pg_stat_statements WHERE query ~ $1) OR pg_read_file($2) ~ $1)::text", hashes, l.Mesh.Node("n2").LogFile()) != "false" {
		t.Error("a hash is in the server's log or statistics")
	}

	t.Log("n3 has missed all that, and succeeds n1, which is lost")
	_, err := l.roles.TakeOver(t.Context(), "n3", "", []string{"n2"})
	l.Must(err)
	l.alike("n1", "n3")
	stale, _, err := l.roles.Lead(t.Context(), "n1", 1, roles.State{})
	l.Must(err)
	l.follow("n3", 2, "n1", "n2")
	if _, err := l.roles.Follow(t.Context(), "n2", stale); err == nil || !strings.Contains(err.Error(), "a later primary") {
		t.Errorf("the agent of the old primary gets %v", err)
	}

	t.Log("a switchover follows a change at once")
	l.Exec("n3", "ALTER ROLE web NOLOGIN")
	_, err = l.roles.TakeOver(t.Context(), "n1", "n3", []string{"n2", "n3"})
	l.Must(err)
	l.alike("n3", "n1")
}

func TestWhatLeadsToASuperuserIsOnlyReported(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Exec("n2", "CREATE ROLE reports LOGIN")
	before := l.Text("n2", everything)
	l.Exec("n1", `CREATE ROLE root SUPERUSER; CREATE ROLE mine; ALTER ROLE loader LOGIN PASSWORD 'x'; GRANT loader TO healer;
		ALTER DATABASE app SET dynamic_library_path = '$libdir:/tmp'`)
	const refused = " (only a superuser may change that), "
	want := `local_roles_differ: a failover to n2 would change role "mine", role "root", PASSWORD of role "loader"` + "\n" +
		`roles_differ: a failover to n2 would change dynamic_library_path of the database` + refused + `the membership of role "healer" in "loader"` + refused +
		`LOGIN of role "loader"` + refused + `role "reports" (this role was not copied from a primary, so agents do not drop it)` + "\n"
	if got := l.follow("n1", 1, "n2"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	l.roles.Copy = false
	l.Exec("n1", "ALTER ROLE leaver NOLOGIN")
	if got := l.follow("n1", 1, "n2"); !strings.Contains(got, `LOGIN of role "leaver"`) {
		t.Errorf("without roles.follow: %s", got)
	}
	if after := l.Text("n2", everything); after != before {
		t.Errorf("n2 had\n%s\nand now has\n%s", before, after)
	}
}

func TestGuardRefusesWhatItDoesNotList(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Exec("n2", "CREATE ROLE mine LOGIN PASSWORD 'x'; CREATE ROLE analyst PASSWORD 'x' IN ROLE pg_read_all_data")
	l.follow("n1", 1, "n2")
	before := l.Text("n2", everything)
	const ask = `SET LOCAL ROLE healer; INSERT INTO healer_ddl.role_changes VALUES (
		'[{"kind": %q, "role": %q, "name": %q, "value": %s}]');
		SELECT healer_ddl.follow_roles(jsonb_build_object('ids', jsonb_build_object('mine'::regrole::oid, 'x/1')))`
	for _, c := range [][]any{
		{"attribute", "web", "SUPERUSER", "true"},
		{"attribute", "postgres", "PASSWORD", `"x"`},
		{"attribute", "analyst", "LOGIN", "true"},
		{"attribute", "mine", "LOGIN", "null"},
		{"role", "mine", "", "null"},
		{"role", "mine", "", `"x/2"`},
		{"membership", "web", "postgres", `"set"`},
		{"membership", "healer", "pg_read_all_data", `"inherit"`},
		{"membership", "healer", "analyst", `"set"`},
		{"membership", "healer", "mine", `"set"`},
		{"membership", "healer", "pg_read_all_stats", "null"},
		{"membership", "mine", "web", `"set"`},
		{"membership", "pg_monitor", "web", `"set"`},
		{"privilege", "mine", "CREATE", "false"},
		{"setting", "", "search_path", `"public"`},
		{"setting", "web", "plpgsql.variable_conflict", `"error"`},
		{"setting", "web", "Default_Transaction_Read_Only", `"off"`},
		{"database setting", "", "default_transaction_read_only", `"off"`},
		{"database setting", "postgres", "search_path", `"public"`},
	} {
		l.Exec("n2", fmt.Sprintf(ask, c...))
		if l.Text("n2", everything) != before {
			t.Fatalf("%q is allowed", c)
		}
	}
	l.expect("n2", "SELECT string_agg(r, ' ' ORDER BY r) FROM jsonb_object_keys(healer_ddl.role_secrets() -> 'passwords') r",
		"leaver web")
}

func TestWhoMayWriteIsCheckedAndNotCopied(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	before := l.Text("n2", everything)
	l.Exec("n1", "ALTER ROLE web SET default_transaction_read_only = on")
	if got := l.follow("n1", 1, "n2"); !strings.HasPrefix(got, "roles_differ") {
		t.Errorf("a role that is read-only on one node: %q", got)
	}
	l.expect("n2", everything, before)

	l.Everywhere(`ALTER ROLE web SET default_transaction_read_only = on;
		ALTER ROLE leaver IN DATABASE app SET default_transaction_read_only = 'F'`)
	left, err := l.roles.Follow(t.Context(), "n2", l.lead("n1", 1))
	l.Must(err)
	found := l.roles.Findings(map[string][]roles.Change{"n2": left})
	if len(found) != 1 {
		t.Fatalf("a role that may write on all nodes: %v", found)
	}
	l.paste("n1", found[0].Remedy)
	l.paste("n2", found[0].Remedy)
	if got := l.follow("n1", 1, "n2"); got != "" {
		t.Errorf("after the remedy: %s", got)
	}
}

func TestAdviceChangesNoRole(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.roles.Advise = true
	before := l.Text("n2", everything)
	l.Exec("n1", "ALTER ROLE web PASSWORD 'new'")
	if got := l.follow("n1", 1, "n2"); !strings.Contains(got, `PASSWORD of role "web"`) {
		t.Errorf("got %q", got)
	}
	_, err := l.roles.TakeOver(t.Context(), "n2", "n1", []string{"n1"})
	l.Must(err)
	l.expect("n2", everything, before)
}

func TestDumpBringsNoOIDs(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	const remembers = "SELECT (healer_ddl.followed() ? 'ids')::text"
	own := l.Mesh.Node("n1").DSN()
	bin := l.Text("n1", "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
	run := func(input, program string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), filepath.Join(bin, program), args...)
		cmd.Stdin, cmd.Stderr = strings.NewReader(input), t.Output()
		out, err := cmd.Output()
		l.Must(err)
		return string(out)
	}
	// The same server is the hardest case, because it has the same system identifier, as a clone does.
	loaded := func(database, sql string) bool {
		t.Helper()
		l.Exec("n1", "CREATE DATABASE "+database)
		script := run("", "pg_dump", "--no-subscriptions", own) + "RESET ALL;" + sql
		return strings.HasSuffix(run(script, "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", own+" dbname="+database), "false\n")
	}
	l.Exec("n1", "INSERT INTO healer_ddl.keyless VALUES (1); INSERT INTO healer_ddl.recent VALUES (1, 1, 'added')")
	if !loaded("today", `SELECT healer_ddl.subscribe('{}'); SELECT (healer_ddl.followed() <> '{}'
		OR EXISTS (TABLE healer_ddl.keyless) OR EXISTS (TABLE healer_ddl.recent))::text`) {
		t.Error("a loaded dump has the OIDs of its source")
	}

	l.Exec("n1", unrecorded+`COMMENT ON FUNCTION healer_ddl.version IS NULL;
		CREATE OR REPLACE FUNCTION healer_ddl.followed() RETURNS jsonb LANGUAGE sql STABLE
		AS $$SELECT '{"term": 1, "serial": 1, "ids": {"16385": "1:n1/16385"}}'::pg_catalog.jsonb$$`)
	if !loaded("earlier", installed.Script("healer")+";"+remembers) {
		t.Error("an upgrade has adopted the OIDs in the dump of an earlier version")
	}
	l.Exec("n1", installed.Script("healer"))
	l.expect("n1", remembers, "true")
}
