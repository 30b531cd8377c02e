package schemachange_test

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
)

func TestTableIsReplaced(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, v text); INSERT INTO a VALUES (1, 'o')`}})

	l.Log("by a copy that was deployed before, while the other node writes")
	l.Exec("n1", `CREATE TABLE copy (LIKE a INCLUDING ALL); INSERT INTO copy TABLE a`)
	l.synced()
	l.Exec("n1", `ALTER TABLE a RENAME TO first; ALTER TABLE copy RENAME TO a`)
	l.Exec("n2", `INSERT INTO a VALUES (2, 'n2'); INSERT INTO copy VALUES (2, 'n2')`) // as a trigger does
	l.synced()
	l.all(`TABLE a`, "(1,o)(2,n2)")

	l.Log("by a filled one")
	l.Exec("n1", `CREATE TABLE copy (LIKE a INCLUDING ALL); INSERT INTO copy TABLE a; ALTER TABLE a RENAME TO second; ALTER TABLE copy RENAME TO a`)
	l.fails("on n2 automatically, because clients would see it empty")
	if got := l.Text("n2", `SELECT count(*)::text FROM a`); got != "2" {
		t.Errorf("clients of n2 find %s rows", got)
	}
	l.confirmed = true
	l.synced()
	l.all(`TABLE a`, "(1,o)(2,n2)")

	l.Log("by an empty one")
	l.confirmed = false
	l.Exec("n1", `ALTER TABLE a RENAME TO third; CREATE TABLE a (LIKE third INCLUDING ALL)`)
	l.Exec("n1", `INSERT INTO a VALUES (3, 'n1')`)
	l.synced()
	l.all(`TABLE a`, "(3,n1)")
}

// As pg_partman does, one transaction moves rows out of the default partition into a new table, and attaches that.
func TestRowsLeaveTheDefaultPartition(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE p (id int, m int, PRIMARY KEY (id, m)) PARTITION BY RANGE (m);
		CREATE TABLE rest PARTITION OF p DEFAULT; INSERT INTO p VALUES (1, 3), (2, 9)`}})
	l.Exec("n1", `CREATE TABLE p3 (LIKE p INCLUDING ALL); WITH moved AS (DELETE FROM rest WHERE m = 3 RETURNING *) INSERT INTO p3 TABLE moved;
		ALTER TABLE p ATTACH PARTITION p3 FOR VALUES FROM (3) TO (4)`)
	l.Exec("n1", `INSERT INTO p VALUES (3, 3)`)
	l.synced()
	l.Exec("n2", `INSERT INTO p VALUES (4, 3)`)
	l.all(`SELECT tableoid::regclass, id FROM p`, "(p3,1)(p3,3)(p3,4)(rest,2)")
}

// The followers know the table by different OIDs, and keep the old column and sequence under other names for a while.
func TestWhatIsPutAsideIsNoConflict(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE first (id int PRIMARY KEY)`}})
	l.Exec("n2", `CREATE TEMP TABLE scratch (id int); DROP TABLE scratch`)
	l.Exec("n1", `CREATE TABLE a (id serial PRIMARY KEY, x int, y int)`)
	l.synced()
	l.Exec("n1", `ALTER TABLE a DROP x; ALTER TABLE a RENAME y TO x; DROP SEQUENCE a_id_seq CASCADE; CREATE SEQUENCE a_id_seq`)
	l.killedAfter(planner.StepSchema)
	plans, _ := l.plans()
	for _, p := range plans {
		if p.Refusal != nil {
			t.Error(p.Refusal)
		}
	}
	l.synced()
}
