package verify_test

import (
	"os/exec"
	"strings"
	"testing"

	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func TestMaterializedViews(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{"CREATE TABLE orders (id int PRIMARY KEY)"}})
	l.Everywhere(`CREATE MATERIALIZED VIEW "Turn over" AS SELECT count(*) AS v FROM orders; CREATE MATERIALIZED VIEW late AS SELECT 1 WITH NO DATA;
		CREATE MATERIALIZED VIEW shuffled AS SELECT generate_series(1, 99) ORDER BY random(); CREATE MATERIALIZED VIEW unused AS SELECT 1 WITH NO DATA;
		CREATE ROLE guest; CREATE MATERIALIZED VIEW guests AS SELECT 1; ALTER MATERIALIZED VIEW guests OWNER TO guest`)
	l.Exec("n1", `INSERT INTO orders VALUES (1); REFRESH MATERIALIZED VIEW "Turn over"; REFRESH MATERIALIZED VIEW late`)
	l.Everywhere(pgtest.Repack + `CREATE VIEW repack.port AS SELECT inet_server_port();
		CREATE MATERIALIZED VIEW staying AS TABLE repack.port`)
	verify := func(words ...string) {
		t.Helper()
		said, err := exec.CommandContext(t.Context(), "healer", "verify", "--config", agenttest.Unattended(t, l.Mesh).Path()).CombinedOutput()
		for _, word := range words {
			if word, absent := strings.CutPrefix(word, "!"); err != nil || strings.Contains(string(said), word) == absent {
				t.Fatalf("%v; %q is said: %t\n%s", err, word, absent, said)
			}
		}
	}
	verify(`REFRESH MATERIALIZED VIEW public."Turn over"`, "public.late has different rows (n1: 1 row; n2: not populated)",
		"public.guests was not compared", "!shuffled", "!unused", "!staying")
	l.Exec("n2", `REFRESH MATERIALIZED VIEW "Turn over"; REFRESH MATERIALIZED VIEW late`)
	verify("!view_stale")
}
