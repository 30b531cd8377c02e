package roles_test

import (
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/roles"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// No agent copies anything while these migrations run, and the subscriptions' owner is no superuser.
func TestStatementKeepsItsAuthorsBriefRights(t *testing.T) {
	t.Parallel()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Tables: []string{"invoice"}, Schema: []string{`
		CREATE ROLE app LOGIN CREATEROLE; ALTER DATABASE app OWNER TO app;
		SET LOCAL ROLE app; CREATE TABLE invoice (id int PRIMARY KEY); CREATE ROLE tenant`}})}
	l.Everywhere(`DO $$ BEGIN EXECUTE format('ALTER SUBSCRIPTION %I SET (password_required = false);
		ALTER SUBSCRIPTION %1$I OWNER TO app', (SELECT subname FROM pg_subscription)); END $$`)
	l.Everywhere(grants.Script("healer") + installed.Script("healer") + ";" + roles.Grant("healer", nil))
	m := journaltest.Connect(l.Lab, "healer", journal.Settings{Record: true, Roles: true}, true)
	l.roles = roles.Mesh{Servers: m.Servers, Copy: true}
	l.follow("n1", 1, "n2")

	const memberships = `SELECT string_agg(m::text, ' ' ORDER BY oid) || has_database_privilege('tenant', 'app', 'CREATE')
		FROM pg_auth_members m`
	before := l.Text("n2", memberships)
	for _, sql := range []string{
		"CREATE SCHEMA shop AUTHORIZATION tenant",
		"CREATE TYPE shop.mood AS ENUM ('calm'); CREATE VIEW shop.one AS SELECT 1",
		"ALTER DEFAULT PRIVILEGES FOR ROLE tenant GRANT SELECT ON TABLES TO app",
		"SET LOCAL ROLE tenant; CREATE TABLE shop.item (id serial, name text); SET LOCAL ROLE app",
		`GRANT CREATE ON DATABASE app TO tenant; SET LOCAL ROLE tenant; CREATE SCHEMA own;
			SET LOCAL ROLE app; REVOKE CREATE ON DATABASE app FROM tenant`,
		"CREATE ROLE fresh ROLE app; CREATE SCHEMA AUTHORIZATION fresh; REVOKE fresh FROM app",
	} {
		l.Exec("n1", "SET LOCAL ROLE app; GRANT tenant TO app; "+sql+"; REVOKE tenant FROM app")
		l.CaughtUp()
	}
	journaltest.Alike(l.Lab, "n1")
	l.expect("n2", memberships, before)

	const lend = `SELECT healer_ddl.lend_rights(jsonb_build_object('role', 'app', 'rights', jsonb_build_object('groups',
		ARRAY[jsonb_build_object('name', $1::text, 'inherits', true, 'sets', true)])))`
	for _, group := range []string{"postgres", "healer", "pg_read_all_data"} {
		if undo := l.Text("n2", lend, group); undo != "" {
			t.Errorf("a record has borrowed %s", group)
		}
	}
	l.Exec("n2", unrecorded+`GRANT EXECUTE ON FUNCTION healer_ddl.applies_for_healer, healer_ddl.is_worker_role,
		healer_ddl.session_role TO PUBLIC;
		SET LOCAL ROLE app; CREATE ROLE healer_apply_tenant IN ROLE tenant;
		SET LOCAL SESSION AUTHORIZATION healer_apply_tenant;
		DO 'BEGIN ASSERT NOT healer_ddl.applies_for_healer(); END'`)
}

func TestMendedInstallationKeepsItsGrantForRoles(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	const granted = `SELECT concat(proacl::text ~ 'healer=X', relacl::text ~ 'healer=a', healer_ddl.reserved_roles())
		FROM pg_proc, pg_class WHERE proname = 'follow_roles' AND relname = 'role_changes'`
	mend := func(damage string) {
		l.Exec("n1", unrecorded+damage)
		l.Exec("n1", installed.OwnScript())
	}
	l.Exec("n1", `SELECT healer_ddl.configure(healer_ddl.settings() || '{"local_roles": ["mine"]}', last_value::int)
		FROM healer_ddl.place`)
	mend("DROP FUNCTION healer_ddl.follow_roles, healer_ddl.reserved_roles; DROP TABLE healer_ddl.role_changes")
	l.expect("n1", granted, "tt{mine}")

	t.Log("what a superuser has revoked stays revoked")
	mend("REVOKE ALL ON FUNCTION healer_ddl.follow_roles FROM healer; DROP FUNCTION healer_ddl.tidy")
	l.expect("n1", granted, "ft{mine}")
	mend(`REVOKE ALL ON FUNCTION healer_ddl.role_secrets, healer_ddl.lock_roles FROM healer;
		REVOKE ALL ON healer_ddl.role_changes FROM healer; DROP FUNCTION healer_ddl.follow_roles`)
	l.expect("n1", granted, "ff{mine}")
}
