package member

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/mark"
)

func TestSourceWithUnfinishedSchemaWorkReplacesNoNode(t *testing.T) {
	t.Parallel()
	pg := pgtest.Server(t, localpg.ServerOptions{Name: "n1"})
	server, err := postgres.Open("n1", pg.DSN())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	unfinished := mark.Schema{Peer: "n2", XID: 700}.Name(server.Database())
	if _, err := pg.Exec(t.Context(), "SELECT pg_replication_origin_create("+postgres.Literal(unfinished)+")"); err != nil {
		t.Fatal(err)
	}
	check := func(node string) error {
		r := &run{Options: Options{Servers: map[string]*postgres.Server{"n1": server}}, source: "n1", node: node}
		return (&replacing{filling: &filling{run: r}}).sourceComplete(t.Context())
	}
	if err := check("n2"); !postgres.Is(err, "not_empty") {
		t.Errorf("n2, whose change is unfinished on the source: got %v, want not_empty", err)
	}
	if err := check("n3"); err != nil {
		t.Errorf("n3: %v", err)
	}
}
