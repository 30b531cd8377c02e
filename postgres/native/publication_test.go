package native

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/engine"
	"healer/topology"
)

func ensured(t *testing.T, e *engine.Engine, node string, want bool) {
	t.Helper()
	changed, err := e.EnsurePublication(t.Context(), node)
	if err != nil || changed != want {
		t.Fatalf("%s: changed %v, %v; want %v", node, changed, err, want)
	}
}

// known waits until the engine knows the provider of every subscription.
func known(t *testing.T, e *engine.Engine, mesh *localpg.Mesh) {
	t.Helper()
	for _, node := range mesh.Names() {
		for _, peer := range mesh.Names() {
			if node != peer {
				subscribed(t, e, node, peer)
			}
		}
	}
}

// inPublication returns the tables of a node's publication.
func inPublication(t *testing.T, mesh *localpg.Mesh, node, name string) []string {
	t.Helper()
	got, err := localpg.Column[string](t.Context(), mesh.Node(node),
		"SELECT tablename || coalesce(' WHERE ' || rowfilter, '') FROM pg_publication_tables WHERE pubname = $1 ORDER BY 1", name)
	try(t, err)
	return got
}

func TestSufficientMeshPublicationsAreUsed(t *testing.T) {
	mesh := sharedMesh(t)
	e := engineOf(t, mesh, nil)
	known(t, e, mesh)
	ensured(t, e, "n1", false)
	pubs, err := e.Publications(t.Context(), "n1", "n2", "n3")
	if err != nil || !cmp.Equal(pubs, []string{localpg.Publication}) {
		t.Errorf("publications %v, %v", pubs, err)
	}
	sub := subscribed(t, e, "n2", "n3")
	tables, err := e.Tables(t.Context(), "n2", sub)
	if err != nil || !cmp.Equal(tables, []topology.TableName{{Schema: "public", Name: "kv"}}) {
		t.Errorf("tables %v, %v", tables, err)
	}
}

// A mesh whose nodes publish part of each row, tables without a key, and a
// partitioned table by its root.
func filteredMesh(t *testing.T) *localpg.Mesh {
	t.Helper()
	mesh := pgtest.Mesh(t, localpg.Options{
		Schema: []string{
			`CREATE TABLE kv (k bigint PRIMARY KEY, v text, secret text);
			CREATE TABLE log (line text);
			CREATE TABLE "Odd ""name" (id int PRIMARY KEY);
			CREATE TABLE parts (k int, at date, PRIMARY KEY (k, at)) PARTITION BY RANGE (at);
			CREATE TABLE parts_a PARTITION OF parts FOR VALUES FROM ('2000-01-01') TO ('2010-01-01');
			CREATE TABLE parts_b PARTITION OF parts FOR VALUES FROM ('2010-01-01') TO ('2020-01-01');
			CREATE TABLE private (k int PRIMARY KEY)`,
		},
		Tables: []string{"log", `"Odd ""name"`, "parts"},
	})
	for _, n := range mesh.Nodes() {
		exec(t, n, `ALTER PUBLICATION mesh SET (publish_via_partition_root = true)`)
		exec(t, n, `ALTER PUBLICATION mesh ADD TABLE kv (k, v) WHERE (k > 10)`)
	}
	for _, node := range mesh.Names() {
		for _, peer := range mesh.Names() {
			if node != peer {
				exec(t, mesh.Node(node), "ALTER SUBSCRIPTION "+localpg.SubscriptionName(node, peer)+" REFRESH PUBLICATION WITH (copy_data = false)")
			}
		}
	}
	return mesh
}

func TestOwnPublicationForFilteredTables(t *testing.T) {
	mesh := filteredMesh(t)
	ctx := t.Context()
	e := engineOf(t, mesh, nil)
	known(t, e, mesh)
	_, err := e.Publications(ctx, "n1", "n2", "n3")
	wantFault(t, err, topology.Permanent, "no_publication")

	ensured(t, e, "n1", true)
	ensured(t, e, "n1", false)
	if got := inPublication(t, mesh, "n1", pubAll); !cmp.Equal(got, []string{`Odd "name`, "kv WHERE (k > 10)", "parts"}) {
		t.Errorf("%s has %q", pubAll, got)
	}
	if got := inPublication(t, mesh, "n1", pubInserts); !cmp.Equal(got, []string{"log"}) {
		t.Errorf("%s has %q", pubInserts, got)
	}
	cols := value[[]string](t, mesh.Node("n1"), "SELECT attnames::text[] FROM pg_publication_tables WHERE pubname = $1 AND tablename = 'kv'", pubAll)
	if !cmp.Equal(cols, []string{"k", "v"}) {
		t.Errorf("columns %v", cols)
	}
	pubs, err := e.Publications(ctx, "n1", "n2", "n3")
	if err != nil || !cmp.Equal(pubs, []string{pubAll, pubInserts}) {
		t.Errorf("publications %v, %v", pubs, err)
	}
	// It must never make a user's statement fail.
	for _, sql := range []string{
		"INSERT INTO private VALUES (1)", "UPDATE private SET k = 2", "DELETE FROM private",
		"INSERT INTO kv VALUES (11, 'a', 's')", "UPDATE kv SET v = 'b'", "DELETE FROM kv",
		"INSERT INTO parts VALUES (1, '2001-01-01')", "UPDATE parts SET k = 2", "DELETE FROM parts",
	} {
		exec(t, mesh.Node("n1"), sql)
	}
}

func TestOwnPublicationFollowsTheMesh(t *testing.T) {
	pgtest.Exhaustive(t)
	mesh := filteredMesh(t)
	e := engineOf(t, mesh, nil)
	known(t, e, mesh)
	ensured(t, e, "n1", true)
	refresh := func() {
		t.Helper()
		for _, node := range mesh.Names() {
			for _, peer := range mesh.Names() {
				if node != peer {
					exec(t, mesh.Node(node), "ALTER SUBSCRIPTION "+localpg.SubscriptionName(node, peer)+" REFRESH PUBLICATION WITH (copy_data = false)")
				}
			}
		}
	}
	for _, n := range mesh.Nodes() {
		exec(t, n, "ALTER PUBLICATION mesh DROP TABLE log; ALTER PUBLICATION mesh ADD TABLE private")
	}
	refresh()
	ensured(t, e, "n1", true)
	if got := inPublication(t, mesh, "n1", pubAll); !slices.Contains(got, "private") {
		t.Errorf("%s has %q", pubAll, got)
	}
	if got := inPublication(t, mesh, "n1", pubInserts); len(got) > 0 {
		t.Errorf("%s has %q", pubInserts, got)
	}
	// A table that loses its key must not lose its updates here.
	exec(t, mesh.Node("n1"), "ALTER TABLE private DROP CONSTRAINT private_pkey")
	ensured(t, e, "n1", true)
	if got := inPublication(t, mesh, "n1", pubInserts); !cmp.Equal(got, []string{"private"}) {
		t.Errorf("%s has %q", pubInserts, got)
	}
	// While an author is down, no table is known to be superfluous.
	before := inPublication(t, mesh, "n1", pubAll)
	try(t, mesh.Kill(context.WithoutCancel(t.Context()), "n3"))
	ensured(t, e, "n1", false)
	if got := inPublication(t, mesh, "n1", pubAll); !cmp.Equal(got, before) {
		t.Errorf("%q, before %q", got, before)
	}
	pubs, err := e.Publications(t.Context(), "n1", "n2", "n3")
	if err != nil || !slices.Contains(pubs, pubAll) {
		t.Errorf("publications %v, %v", pubs, err)
	}
}

func TestPublicationsThatDifferAreAFault(t *testing.T) {
	mesh := filteredMesh(t)
	e := engineOf(t, mesh, nil)
	known(t, e, mesh)
	exec(t, mesh.Node("n3"), "ALTER PUBLICATION mesh DROP TABLE kv; ALTER PUBLICATION mesh ADD TABLE kv (k, v) WHERE (k > 20)")
	_, err := e.EnsurePublication(t.Context(), "n1")
	wantFault(t, err, topology.Permanent, "publications_differ")
	if n := value[int](t, mesh.Node("n1"), fmt.Sprintf("SELECT count(*)::int FROM pg_publication WHERE pubname = '%s'", pubAll)); n != 0 {
		t.Error("made one all the same")
	}
}

// TestCatalogChanges: definitions of tables move the number, and rows do not.
func TestCatalogChanges(t *testing.T) {
	t.Parallel()
	mesh := ownMesh(t, false)
	e := engineOf(t, mesh, nil)
	known(t, e, mesh) // subscriptions that are being made change it too
	same := func() map[string]int64 {
		var last map[string]int64
		pgtest.Eventually(t, pgtest.StartLimit, "nothing changes", func() error {
			now := e.CatalogChanges(t.Context())
			defer func() { last = now }()
			if len(now) != len(mesh.Names()) || !cmp.Equal(now, last) {
				return fmt.Errorf("%v after %v", now, last)
			}
			return nil
		})
		return last
	}
	// A session flushes only its own statistics, and does so before it answers.
	const flush = "; SELECT pg_stat_force_next_flush()"
	before := same()
	for _, sql := range []string{"CREATE TABLE new (k bigint)", "ALTER TABLE new ADD PRIMARY KEY (k)", "CREATE PUBLICATION p FOR TABLE new", "DROP PUBLICATION p"} {
		exec(t, mesh.Node("n2"), sql+flush)
		now := e.CatalogChanges(t.Context())
		if now["n2"] == before["n2"] || now["n1"] != before["n1"] {
			t.Errorf("%s: %v after %v", sql, now, before)
		}
		before = now
	}
	exec(t, mesh.Node("n2"), "INSERT INTO new SELECT generate_series(1, 1000)"+flush)
	if now := e.CatalogChanges(t.Context()); !cmp.Equal(now, before) {
		t.Errorf("after rows were written: %v, before %v", now, before)
	}
	exec(t, mesh.Node("n2"), "ALTER SYSTEM SET track_counts = off")
	exec(t, mesh.Node("n2"), "SELECT pg_reload_conf()")
	pgtest.Eventually(t, pgtest.StartLimit, "without counts, the log's end moves it", func() error {
		exec(t, mesh.Node("n2"), "DELETE FROM new WHERE k = (SELECT min(k) FROM new)")
		if now := e.CatalogChanges(t.Context()); now["n2"] == before["n2"] {
			return fmt.Errorf("%v", now)
		}
		return nil
	})
}
