package installed_test

import (
	"os"
	"path/filepath"
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// administered is the tutorial's mesh, in which the superuser migrates.
func administered(t *testing.T) lab {
	t.Helper()
	l := plainRoles(t, "app")
	l.role = "postgres"
	return l
}

// mend runs SQL as the superuser on the read-only node.
func (l lab) mend(sql string) {
	l.Helper()
	l.Must(l.session("n2", "postgres default_transaction_read_only=off").PgConn().Exec(l.Context(), sql).Close())
	l.delivered()
}

// forge sends n2 a superuser's statement that n1 has not run, as the owner of the subscription could.
func (l lab) forge(sql string) {
	l.Helper()
	l.Exec("n1", `SELECT healer_ddl.emit('{"kind": "statement", "role": "postgres", "delegated": true,
		"settings": {"search_path": "public"}}' || jsonb_build_object('sql', $sql$`+sql+`$sql$))`)
	l.delivered()
}

func TestSuperusersMigrationsFollow(t *testing.T) {
	t.Parallel()
	l := administered(t)
	l.Exec("n1", "ALTER SYSTEM SET default_transaction_read_only = on") // not reloaded, as on a primary of PostgreSQL 16
	l.migrate(
		"INSERT INTO first VALUES (1); ALTER TABLE first ADD n serial, ADD r float DEFAULT random()",
		"CREATE INDEX CONCURRENTLY ON first (n)",
		"GRANT SELECT ON first TO reader; COMMENT ON TABLE first IS 'one'; CREATE STATISTICS ON id, n FROM first",
		"ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT SELECT ON TABLES TO reader",
		"CREATE EXTENSION earthdistance CASCADE; ALTER TABLE first ADD place earth",
		"INSERT INTO first (id, place) VALUES (2, ll_to_earth(50, 10))",
		`CREATE SCHEMA ops; CREATE TYPE ops.mood AS ENUM ('ok'); CREATE TYPE ops.pair AS (a int, b int);
		CREATE DOMAIN ops.small AS int CHECK (VALUE < 9); CREATE SEQUENCE ops.numbers;
		CREATE OR REPLACE FUNCTION ops.one(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
		CREATE TABLE ops.log (id serial PRIMARY KEY, mood ops.mood, at cube[], f int DEFAULT ops.one(0) REFERENCES first);
		INSERT INTO ops.log (mood) VALUES ('ok'); CREATE OR REPLACE VIEW ops.latest AS TABLE ops.log`,
		"CREATE TABLE copied AS SELECT random(); UPDATE copied SET random = random + 1; ALTER TABLE copied OWNER TO app",
		"CREATE TABLE gone (id int); DROP TABLE gone; ALTER TABLE first DROP r",
		`CREATE EXTENSION "pg_buffercache" SCHEMA ops; ALTER EXTENSION pg_buffercache UPDATE`,
		"CREATE EXTENSION dblink; DROP EXTENSION dblink",
	)
	journaltest.Alike(l.Lab, "n1")
	l.refused("app", "TABLE ops.log", "permission denied")

	// The first node can take the rows of a successor.
	l.mend("INSERT INTO ops.log (id) VALUES (9)")
	l.expect("n1", "SELECT count(*) FROM ops.log", "2")
}

func TestSuperuserWorksOnEachNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := administered(t)
	const each = "CREATE EXTENSION dblink; ALTER TABLE first ADD note text; CREATE TABLE t (id int PRIMARY KEY)"
	l.mend(each)
	l.expect("n1", "to_regclass('t') IS NULL", "true")
	l.migrate(each, "INSERT INTO t VALUES (1)")
	l.migrate(grants.Script("healer") + installed.Script("healer"))
	journaltest.Alike(l.Lab, "n1")

	// What needs a superuser's rights keeps its owner, stays on its node, and stops no link.
	l.migrate(
		"CREATE FUNCTION own_definer() RETURNS int SECURITY DEFINER RETURN 1",
		"CREATE OR REPLACE FUNCTION own_definer() RETURNS int RETURN 2",
		"CREATE FUNCTION own_event() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
		"CREATE FUNCTION own_internal(int) RETURNS int LANGUAGE internal AS 'int4abs'",
		"CREATE VIEW own_view AS SELECT rolpassword FROM pg_authid",
		"CREATE TABLE own_table (id int DEFAULT own_definer()); CREATE INDEX own_index ON own_table (id)",
		"ALTER TABLE own_table ADD n int; INSERT INTO own_table DEFAULT VALUES",
		"GRANT SELECT ON pg_authid TO reader; CREATE ROLE cdc REPLICATION; GRANT SELECT ON first TO cdc",
	)
	const owners = `SELECT count(*) || ' ' || coalesce(string_agg(DISTINCT pg_get_userbyid(relowner), ' '), '') FROM (
		SELECT relname, relowner FROM pg_class UNION ALL SELECT proname, proowner FROM pg_proc) o WHERE relname ~ '^own_'`
	l.expect("n1", owners, "6 postgres")
	l.expect("n2", owners, "0 ")
	l.expect("n2", "has_table_privilege('reader', 'pg_authid', 'SELECT')", "false")
}

func TestForgedRecordsGainNoRights(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := administered(t)
	for _, sql := range []string{
		"ALTER ROLE app SUPERUSER",
		"RESET ROLE; ALTER ROLE app SUPERUSER",
		"CREATE EXTENSION dblink; ALTER ROLE app SUPERUSER",
		"DROP EXTENSION IF EXISTS x\n; ALTER ROLE app SUPERUSER; --\nDROP EXTENSION x",
		"CREATE EXTENSION pageinspect VERSION '1.5'",
		"CREATE EXTENSION not_installed",
		"DROP EXTENSION plpgsql CASCADE",
		"CREATE EXTENSION tcn; CREATE FUNCTION mine() RETURNS int RETURN 1; ALTER EXTENSION tcn ADD FUNCTION mine",
		"ALTER EXTENSION tcn SET SCHEMA pg_catalog",
	} {
		l.forge(sql)
	}
	l.expect("n2", "SELECT rolsuper FROM pg_roles WHERE rolname = 'app'", "false")
	l.expect("n2", "SELECT string_agg(extname, ' ' ORDER BY oid) FROM pg_extension", "plpgsql tcn")
	l.expect("n2", "to_regproc('public.mine') IS NOT NULL", "true")
}

func TestScriptsOfExtensionsRunNoOtherCode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := administered(t)
	if pgtest.Value[int](l.Lab, "n2", "SELECT current_setting('server_version_num')::int") < 180000 {
		t.Skip("extension_control_path needs PostgreSQL 18")
	}
	share := l.Text("n2", "SHOW data_directory")
	dir := filepath.Join(share, "extension")
	l.Must(os.Mkdir(dir, 0o755))
	for name, script := range map[string]string{
		"careless": "CREATE TABLE seen AS SELECT lower('A'::varchar)",
		"generous": "CREATE FUNCTION sudo(text) RETURNS void SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; END'",
	} {
		l.Must(os.WriteFile(filepath.Join(dir, name+".control"), []byte("default_version = '1'"), 0o644))
		l.Must(os.WriteFile(filepath.Join(dir, name+"--1.sql"), []byte(script), 0o644))
	}
	l.Exec("n2", "ALTER SYSTEM SET extension_control_path = '"+share+"'")
	l.Must(l.Mesh.Node("n2").Reload())

	l.forge("CREATE FUNCTION lower(varchar) RETURNS text RETURN 'captured'")
	l.mend("CREATE TEMP TABLE t ()")
	unhidden := "SELECT nspname FROM pg_namespace WHERE nspname ~ '^(pg_temp_|pg_toast|healer_ddl)'"
	for _, schema := range pgtest.Value[[]string](l.Lab, "n2", "SELECT ARRAY("+unhidden+")") {
		l.forge("CREATE EXTENSION careless SCHEMA " + schema)
		l.expect("n2", "SELECT count(*) FROM pg_extension WHERE extname = 'careless'", "0")
	}
	l.forge("CREATE EXTENSION careless")
	l.expect("n2", "TABLE seen", "a")
	l.expect("n2", "lower('A'::varchar)", "captured")
	l.forge("CREATE EXTENSION generous")
	l.expect("n2", "to_regproc('sudo') IS NULL", "true")
}

func TestSuperusersDefaultPrivilegesFollow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := administered(t)
	l.migrate(
		`ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT ON TABLES TO reader WITH GRANT OPTION;
		ALTER DEFAULT PRIVILEGES GRANT USAGE ON SEQUENCES TO reader;
		ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC`,
		"CREATE TABLE made (id serial PRIMARY KEY); CREATE TABLE filled AS SELECT 1 AS n",
		"CREATE FUNCTION closed(int) RETURNS int LANGUAGE sql AS 'SELECT 1'",
	)
	for _, node := range l.Mesh.Names() {
		l.expect(node, "has_table_privilege('reader', 'made', 'INSERT WITH GRANT OPTION')", "true")
		l.expect(node, "has_table_privilege('reader', 'made', 'DELETE')", "false")
		l.expect(node, "has_table_privilege('reader', 'filled', 'SELECT')", "true")
		l.expect(node, "has_sequence_privilege('reader', 'made_id_seq', 'USAGE')", "true")
		l.expect(node, "has_function_privilege('reader', 'closed(int)', 'EXECUTE')", "false")
	}
}
