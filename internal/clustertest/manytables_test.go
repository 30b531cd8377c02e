package clustertest

import (
	"context"
	"fmt"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestManyTables: what a recovery reads from the catalogs grows with the number of tables, and no faster. In a
// database with thousands of tables it would never end else.
func TestManyTables(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const tables = 800
	c := newCluster(t, localpg.Options{Conf: pgtest.Explained(), Schema: []string{fmt.Sprintf(
		`DO $$ BEGIN FOR i IN 1..%d LOOP EXECUTE format('CREATE TABLE many_%%s (id int PRIMARY KEY, v text)', i); END LOOP; END $$`, tables,
	)}}, nil)
	c.startAll()
	c.lag(50)
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n3", "n1", "n2", "n3")
	c.equal("n2", "n3")
	for _, n := range []string{"n2", "n3"} {
		// Some catalogs have a dozen rows for each table.
		if rows, statement := pgtest.Busiest(t, c.Mesh.Node(n)); rows > 100*tables {
			t.Errorf("with %d tables, a step of this plan reads %.0f rows on %s: %s", tables, rows, n, statement)
		}
	}
}
