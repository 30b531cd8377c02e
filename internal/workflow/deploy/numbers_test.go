package deploy_test

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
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
