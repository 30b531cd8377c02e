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

// The role of `healer grants` finds the mismatches that matter to replication. The catalog is edited in place of
// an upgrade of the operating system.
func TestCollations(t *testing.T) {
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{
		`CREATE TABLE t (id text PRIMARY KEY, v text, n int)`,
		`CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF p DEFAULT`,
	}})
	l.Exec("n1", grants.Script("healer"))
	server, err := postgres.Open("n1", l.Mesh.Node("n1").DSN()+" user=healer")
	l.Must(err)
	defer server.Close()
	servers := map[string]*postgres.Server{"n1": server}
	e := engines.New("", engine.Options{Servers: servers, Log: slog.New(slog.DiscardHandler)})
	defer e.Close()
	read := func() []health.CollationMismatch {
		t.Helper()
		found, err := survey.Survey{Engine: e, Servers: servers}.Collations(t.Context(), e.Observe(t.Context(), "n1"))
		l.Must(err)
		return found
	}
	if found := read(); len(found) > 0 {
		t.Fatalf("before any change: %+v", found)
	}

	l.Exec("n1", `UPDATE pg_database SET datcollversion = '2.0' WHERE datname = current_database()`)
	if found := read(); len(found) != 1 || found[0].Name != "" || found[0].Recorded != "2.0" {
		t.Fatalf("the default collation: %+v", found)
	}
	l.Exec("n1", `UPDATE pg_database SET datcollversion = NULL WHERE datname = current_database()`)

	_, err = localpg.Value[string](t.Context(), l.Mesh.Node("n1"), `SELECT '"en-x-icu"'::regcollation::text`)
	pgtest.Needs(t, "a server that is built with ICU", err)
	l.Exec("n1", `CREATE COLLATION "Key" (provider = icu, locale = 'en'); CREATE COLLATION predicate FROM "Key"; CREATE COLLATION leaf FROM "Key";
		CREATE COLLATION unindexed FROM "Key"; CREATE COLLATION unreplicated FROM "Key";
		ALTER TABLE t ALTER id TYPE text COLLATE "Key", ALTER v TYPE text COLLATE unindexed;
		CREATE INDEX late ON t (n) WHERE id > 'm' COLLATE predicate;
		CREATE INDEX of_leaf ON p1 (v COLLATE leaf);
		CREATE UNLOGGED TABLE own (a text COLLATE unreplicated PRIMARY KEY, b text COLLATE "Key" UNIQUE)`)
	actual := l.Text("n1", `SELECT collversion FROM pg_collation WHERE collname = 'Key'`)
	l.Exec("n1", `UPDATE pg_collation SET collversion = '1.0' WHERE collprovider = 'i'`)
	want := []health.CollationMismatch{
		{Name: `public."Key"`, Recorded: "1.0", Actual: actual, Indexes: []string{"public.own_b_key", "public.t_pkey"}},
		{Name: "public.leaf", Recorded: "1.0", Actual: actual, Indexes: []string{"public.of_leaf"}},
		{Name: "public.predicate", Recorded: "1.0", Actual: actual, Indexes: []string{"public.late"}},
	}
	if diff := cmp.Diff(want, read()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	l.Exec("n1", `ALTER COLLATION "Key" REFRESH VERSION`)
	if diff := cmp.Diff(want[1:], read()); diff != "" {
		t.Errorf("after a refresh (-want +got):\n%s", diff)
	}
}
