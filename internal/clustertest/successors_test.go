package clustertest

import (
	"testing"

	"healer/config"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func TestAdvisingAgentsReportRolesAndFailuresToReadThem(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	schema := []string{"CREATE TABLE items (id int PRIMARY KEY); CREATE ROLE leaver LOGIN"}
	c := newCluster(t, localpg.Options{Schema: schema}, nil)
	c.cfg.Mode, c.cfg.Writers, c.cfg.Roles.Follow = config.ModeAdvise, config.WritersPrimary, true
	c.cfg.Schema = config.Schema{Heal: config.HealSchema, Triggers: true}
	const unreadable = "DROP FUNCTION healer_ddl.role_secrets"
	c.Everywhere(installed.Script("postgres"))
	c.Exec("n1", "ALTER ROLE leaver NOLOGIN")
	c.Exec("n3", unreadable)
	c.startAll()
	c.statusHas(`n2 would change LOGIN of role "leaver"`, "cannot compare or copy the roles on n3")
	c.Exec("n1", unreadable)
	c.statusHas("cannot compare or copy the roles on n1")
}
