package rejoin

import (
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// The ledger's row is taken back with the tail, so the schema change must not stay without it.
func TestMigrationInTheTailKeepsTheNodeFenced(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	d := withRows(t, true)
	journaltest.Connect(d.Lab.Lab, "postgres", journal.Settings{Record: true}, false)
	d.CaughtUp()
	d.cutOff()
	const migration = `alter table account alter balance type bigint using balance * 100, add unit text; insert into t values (2, 'version')`
	d.commits("n1", `create materialized view unrelated as select 1`, migration)
	d.commits("n2", `insert into account values (99, 7)`)
	d.reconnect()
	_, err := d.run("n2", "n3")
	if !postgres.Is(err, "migration_left_out") || !strings.Contains(err.Error(), "run the migration again on n2") {
		t.Fatalf("the run ends with: %v", err)
	}

	d.Exec("n1", `set healer.record_ddl = off; drop materialized view unrelated; reset healer.record_ddl`)
	d.Exec("n2", migration)
	d.rejoin("an earlier run has decided")
	d.have(`select id, balance from account where id in (1, 99)`, "1,100000 99,700")
	d.have(`select * from t where id < 9`, "2,version")
}
