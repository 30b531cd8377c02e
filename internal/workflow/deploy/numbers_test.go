package deploy_test

import (
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
)

// What Django runs for a wider key makes n1 count by one again, so it draws a number that n3 draws too. By the time that the
// two rows meet, the table has been rewritten and renamed everywhere.
func TestOneNumberDuringADeployment(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id serial PRIMARY KEY, v text); INSERT INTO a VALUES (1, 'o'), (2, 'o')`}})
	l.Exec("n3", `ALTER SEQUENCE a_id_seq INCREMENT 10 RESTART 3`)
	l.Exec("n1", `ALTER TABLE a ALTER id TYPE bigint USING id::bigint; DROP SEQUENCE a_id_seq CASCADE; CREATE SEQUENCE a_id_seq OWNED BY a.id;
		ALTER TABLE a ALTER id SET DEFAULT nextval('a_id_seq'); SELECT setval('a_id_seq', max(id)) FROM a; ALTER TABLE a RENAME TO b`)
	l.Exec("n1", `INSERT INTO b (v) VALUES ('of n1')`)
	l.Exec("n3", `INSERT INTO a (v) VALUES ('of n3')`)
	l.arrive("n3", "n2")
	l.fails("have each inserted a row with this number")

	l.Exec("n1", `UPDATE b SET id = DEFAULT WHERE id = 3`)
	l.synced()
	l.all(`SELECT v FROM b WHERE v <> 'o'`, `("of n1")("of n3")`)
}

// A key is made wider without a rewrite: a copy of the column takes its place. The other nodes' logs know rows by the old one.
func TestKeyIsReplacedByItsCopy(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE a (id int PRIMARY KEY, v text, wide bigint NOT NULL); CREATE TABLE b (LIKE a INCLUDING ALL);
		CREATE TABLE child (id int PRIMARY KEY, a int REFERENCES a);
		INSERT INTO a SELECT i, 'o', i FROM generate_series(1, 4) i; INSERT INTO b SELECT i, 'o', 5 - i FROM generate_series(1, 4) i`}})
	const swap = `ALTER TABLE @ DROP id CASCADE; ALTER TABLE @ RENAME wide TO id; ALTER TABLE @ ADD PRIMARY KEY (id);`
	l.Exec("n1", strings.ReplaceAll(swap, "@", "a")+`ALTER TABLE child ADD FOREIGN KEY (a) REFERENCES a`)
	l.Exec("n1", `INSERT INTO a VALUES ('of n1', 5000000000); UPDATE a SET v = 'n1' WHERE id = 1`)
	l.Exec("n2", `INSERT INTO a VALUES (6, 'of n2', 6); INSERT INTO child VALUES (1, 6); UPDATE a SET v = 'n2' WHERE id = 2`)
	l.Exec("n3", `DELETE FROM a WHERE id = 3`)
	l.killedAfter(planner.StepSchema)
	l.Exec("n3", `INSERT INTO a (id, v) VALUES (7, 'of n3'); DELETE FROM a WHERE id = 4`)
	l.synced()
	l.all(`SELECT id, v FROM a`, `(1,n1)(2,n2)(5000000000,"of n1")(6,"of n2")(7,"of n3")`)

	l.Log("with other numbers, the deletion would hit another row")
	l.Exec("n1", strings.ReplaceAll(swap, "@", "b"))
	l.Exec("n3", `DELETE FROM b WHERE id = 1`)
	l.fails("by which the log identifies its rows, was dropped")
	if got := l.Text("n1", `SELECT count(*)::text FROM b WHERE id = 1`); got != "1" {
		t.Errorf("n1 has %s rows with the number of the deleted one", got)
	}
}
