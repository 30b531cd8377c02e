package schemachange_test

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres"
)

const scratch = `CREATE TABLE scratch (id int PRIMARY KEY); CREATE TABLE kept (id int PRIMARY KEY)`

// The other nodes may have applied a recorded CREATE and DROP meanwhile, so nothing would drop the table again.
func TestPlanDoesNotCreateATableThatIsGone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{})
	l.Exec("n1", scratch)
	plans, obs := l.plans()
	l.Exec("n1", `DROP TABLE scratch`)
	if out := l.run(plans[0], obs); !postgres.Is(out.Err, "schema_changed") {
		t.Errorf("the outdated plan has ended with %v", out.Err)
	}
	l.all(`SELECT to_regclass('scratch') IS NULL`, "(t)")
	l.synced()
}

func TestTableThatIsDroppedBeforeItsRowsAreCopied(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{})
	l.Exec("n1", scratch+`; INSERT INTO scratch VALUES (1); INSERT INTO kept VALUES (2)`)
	l.killedAfter(planner.StepSchema)
	l.Exec("n1", `DROP TABLE scratch`)
	l.synced()
	l.all(`TABLE kept`, "(2)")
}
