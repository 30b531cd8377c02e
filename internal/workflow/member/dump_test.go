package member

import (
	"io"
	"testing"

	"healer/config"
	"healer/internal/data/server/access"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

func TestDumpOutlastsTheSessionsOfClients(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	// More than a pipe holds, so the dump lasts until it is read.
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{"CREATE TABLE t AS SELECT generate_series(1, 1e5)"}})
	node := config.Node{Name: "n1", DSN: l.Mesh.Node("n1").DSN()}
	server, err := postgres.Open(node.Name, node.DSN)
	l.Must(err)
	defer server.Close()
	dump, err := pgDump(t.Context(), l.Text("n1", "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), node, "--inserts")
	l.Must(err)
	out, err := dump.StdoutPipe()
	l.Must(err, dump.Start())
	_, err = io.CopyN(io.Discard, out, 1)
	l.Must(err)

	_, err = access.New(server, node.DSN).EndSessions(t.Context())
	l.Must(err)
	_, err = io.Copy(io.Discard, out)
	l.Must(err)
	if err := dump.Wait(); err != nil {
		t.Errorf("pg_dump was taken for a client: %v", err)
	}
}

func TestFirstError(t *testing.T) {
	const cause = "pg_dump: error: query failed: ERROR:  permission denied for table t"
	for stderr, want := range map[string]string{
		"pg_dump: warning: circular keys\n" + cause + "\npg_dump: detail: Query was: LOCK TABLE t\n": cause,
		"pg_dump: Fehler: keine Berechtigung\n":                                                      "pg_dump: Fehler: keine Berechtigung",
	} {
		if got := firstError(stderr); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
