package survey_test

import (
	"log/slog"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/health"
	"healer/internal/health/survey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/grants"
)

// The catalog is edited in place of an extension that has configuration tables.
func TestWhatAFailoverLoses(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{`CREATE TABLE replicated (id int PRIMARY KEY)`}})
	l.Everywhere(grants.Script("healer"))
	servers := map[string]*postgres.Server{}
	for _, n := range l.Mesh.Nodes() {
		server, err := postgres.Open(n.Name(), n.DSN()+" user=healer")
		l.Must(err)
		t.Cleanup(server.Close)
		servers[n.Name()] = server
	}
	e := engines.New("", engine.Options{Servers: servers, Log: slog.New(slog.DiscardHandler)})
	defer e.Close()
	read := func() health.Unreplicated {
		t.Helper()
		own, _ := e.ObserveAll(t.Context()).Node("n1")
		found, err := survey.Survey{Engine: e, Servers: servers}.Unreplicated(t.Context(), own)
		l.Must(err)
		return found
	}
	if found := read().Findings(false); len(found) > 0 {
		t.Fatalf("a plain mesh: %+v", found)
	}

	l.Exec("n1", "CREATE DATABASE reports")
	l.Exec("n1", "SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
	l.Exec("n1", `SELECT lo_create(0); CREATE TABLE part_config (id int);
		UPDATE pg_extension SET extconfig = ARRAY['part_config'::regclass, 'replicated'], extcondition = '{"", ""}' WHERE extname = 'plpgsql'`)
	l.Exec("n1", `INSERT INTO replicated VALUES (0)`)
	if l.Mesh.Exec(t.Context(), "n1", `CREATE INDEX CONCURRENTLY failed ON replicated ((1 / id))`) == nil {
		t.Fatal("the index was built")
	}
	session, err := l.Mesh.Node("n1").Connect(t.Context())
	l.Must(err)
	defer func() { l.Must(session.Close(t.Context())) }()
	l.Must(session.PgConn().Exec(t.Context(), `CREATE TEMP TABLE scratch (id serial PRIMARY KEY, at oid GENERATED ALWAYS AS (tableoid) STORED);
		CREATE TEMP TABLE holder (s scratch, id int REFERENCES scratch); CREATE TEMP VIEW seen AS TABLE holder; CREATE DOMAIN scratches AS scratch[];
		CREATE TABLE located (at oid GENERATED ALWAYS AS (tableoid) STORED, n int DEFAULT 6, m int GENERATED ALWAYS AS (n + 1) STORED, s scratch)`).Close())
	want := health.Unreplicated{
		OnTemporary: []string{"table column public.located.s", "type public.scratches"}, FromOIDs: []string{"public.located.at"},
		LargeObjects: true, Databases: []string{"reports"}, Slots: []string{"debezium"}, Tables: []string{"public.part_config"}, Indexes: []string{"public.failed"},
	}
	if diff := cmp.Diff(want, read()); diff != "" {
		t.Error(diff)
	}
}
