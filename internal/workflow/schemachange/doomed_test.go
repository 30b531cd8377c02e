package schemachange_test

import (
	"fmt"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Rows in flight have a shape that no catalog shows any more, and that the followers refuse. Each shares its transaction with
// rows of a table that stays.
func TestAlteredAndThenDropped(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Nodes: 2})
	const dropTable, dropColumn = "DROP TABLE %s", "ALTER TABLE %s DROP c"
	cases := []struct{ alter, row, drop string }{
		{"DROP c, ADD c int", "NULL", dropTable},
		{"ADD more int", "1, 1", dropTable},
		{"ALTER c DROP DEFAULT, ALTER c TYPE text", "'x'", dropColumn},
	}
	for i := range cases {
		l.Exec("n1", fmt.Sprintf("CREATE TABLE old%d (id int PRIMARY KEY, c int NOT NULL DEFAULT 0)", i))
	}
	l.synced()
	for i, c := range cases {
		table := fmt.Sprint("old", i)
		l.Exec("n1", "ALTER TABLE "+table+" "+c.alter)
		l.Exec("n1", fmt.Sprintf("INSERT INTO t SELECT g, 'a' FROM generate_series(%d0001, %[1]d5000) g; INSERT INTO %s VALUES (1, %s)", i+1, table, c.row))
		l.Exec("n1", fmt.Sprintf(c.drop, table))
		l.synced()
		l.all("SELECT count(*) FROM t", fmt.Sprintf("(%d)", 5000*(i+1)))
	}
	l.all("TABLE old2", "(1)")
}
