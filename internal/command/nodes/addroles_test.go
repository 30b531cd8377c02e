package nodes_test

import (
	"fmt"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Loading the schema shows only one missing role for each object, and none for an object that depends on a failed one.
func TestAddNamesAllMissingRoles(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, localpg.Options{Major: 17, Schema: []string{`CREATE SCHEMA "Odd"; CREATE TABLE invoice (id int PRIMARY KEY)`}})
	l.unlink()
	const roles = `CREATE ROLE "Auditor"; CREATE ROLE billing; CREATE ROLE tenant; CREATE ROLE web;`
	l.Exec("n1", roles+`CREATE ROLE unused; ALTER TABLE invoice OWNER TO billing; GRANT SELECT ON invoice TO web, "Auditor";
		CREATE POLICY own ON invoice TO tenant USING (true)`)
	programs, err := localpg.Find(17)
	l.Must(err)
	add := []string{"add", "n2", "--yes", "--pg-bin", programs.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node("n2").Port())}
	l.fails(`these roles do not exist: "Auditor", billing, tenant, web`, add...)
	l.Exec("n2", roles)
	l.ok(&struct{}{}, add...)
}
