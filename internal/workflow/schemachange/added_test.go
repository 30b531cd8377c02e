package schemachange_test

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// The other nodes insert without a column that n1 has added.
func TestRowsWithoutANewColumn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE log (id int); ALTER TABLE log REPLICA IDENTITY FULL;
		CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF p DEFAULT`}})
	l.Everywhere(`ALTER PUBLICATION ` + localpg.Publication + ` SET (publish_via_partition_root)`)
	for _, to := range l.Mesh.Names() {
		for _, from := range l.Mesh.Names() {
			if from != to {
				l.Exec(to, `ALTER SUBSCRIPTION `+localpg.SubscriptionName(to, from)+` REFRESH PUBLICATION WITH (copy_data = false)`)
			}
		}
	}

	l.Log("the default is another than the value of the old rows")
	l.Exec("n1", `ALTER TABLE a ADD at timestamptz NOT NULL DEFAULT now(), ADD gone int DEFAULT 1, ADD later int;
		ALTER TABLE a ALTER gone DROP DEFAULT, ALTER later SET DEFAULT 2`)
	l.Exec("n2", `INSERT INTO a VALUES (1)`)
	l.synced()
	l.all(`SELECT id, gone, later FROM a`, "(1,,2)")
	l.all(`TABLE a`, "")

	l.Log("Django's AddField")
	for _, table := range []string{"a", "log", "p"} {
		l.Exec("n1", `ALTER TABLE `+table+` ADD state text NOT NULL DEFAULT 'new'; ALTER TABLE `+table+` ALTER state DROP DEFAULT`)
		l.Exec("n1", `INSERT INTO `+table+` (id, state) VALUES (2, 'paid')`)
		l.Exec("n2", `INSERT INTO `+table+` VALUES (3), (4); UPDATE `+table+` SET id = 5 WHERE id = 4`)
	}
	l.synced()
	for _, table := range []string{"a", "log", "p"} {
		l.all(`SELECT id, state FROM `+table+` WHERE id > 1`, "(2,paid)(3,new)(5,new)")
	}
}

// Rows that are in flight for a table of an extension stop no link when that is dropped.
func TestExtensionWithATableIsDropped(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE EXTENSION citext; CREATE TABLE its (id int PRIMARY KEY); ALTER EXTENSION citext ADD TABLE its`}})
	l.Exec("n1", `DROP EXTENSION citext`)
	l.Exec("n2", `INSERT INTO its VALUES (1); INSERT INTO t VALUES (1, 'a')`)
	l.fails("its table public.its has rows")
	l.all(`TABLE t`, "(1,a)")
	l.Exec("n2", `DELETE FROM its`)
	l.synced()
}

// The row of n1 is held up by the new column, and meets that of n2 when n1 no longer has the table.
func TestDuplicateInADroppedTable(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE old (id int PRIMARY KEY, name text UNIQUE)`}})
	l.Exec("n1", `ALTER TABLE t ADD n int; INSERT INTO t VALUES (1, 'a', 1)`)
	l.Exec("n1", `INSERT INTO old VALUES (1, 'one'), (2, 'same'); DROP TABLE old; INSERT INTO t VALUES (2, 'b', 2)`)
	l.Exec("n2", `INSERT INTO old VALUES (1, 'uno'), (3, 'same')`)
	l.synced()
	l.all(`TABLE t`, "(1,a,1)(2,b,2)")
}

// n2 writes rows that n1 no longer takes. Its log keeps them so, whatever becomes of them.
func TestRowsThatANewConstraintRefuses(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, v text, n int); INSERT INTO a VALUES (1, 'o', 1)`}})
	l.Exec("n1", `ALTER TABLE a ALTER v SET NOT NULL, ADD CHECK (n > 0)`)
	for _, sql := range []string{
		`INSERT INTO a VALUES (2, NULL, 2), (3, NULL, 3)`, `UPDATE a SET v = 'at once' WHERE id = 2`, `DELETE FROM a WHERE id = 3`,
		`UPDATE a SET n = -1 WHERE id = 1`, `INSERT INTO a VALUES (4, 'behind', 4)`,
	} {
		l.Exec("n2", sql)
	}
	l.fails("constraint a_n_check rejects row (id=1)")
	l.fails("correct or delete that row on n2")

	l.Exec("n2", `UPDATE a SET n = 11 WHERE id = 1`)
	l.synced()
	l.all(`TABLE a`, `(1,o,11)(2,"at once",2)(4,behind,4)`)
}
