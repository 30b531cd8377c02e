package native

import (
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// Columns are most of what a plan could read about many tables. They are compared only for a laggard without the DDL
// journal, and that needs the source's too.
func TestInspectReadsColumnsOnlyToCompareThem(t *testing.T) {
	t.Parallel()
	mesh := pgtest.Mesh(t, localpg.Options{
		Schema: []string{"CREATE TABLE kv (k bigint PRIMARY KEY, v text); CREATE SCHEMA healer_ddl; CREATE TABLE healer_ddl.journal (id uuid PRIMARY KEY)"},
		Tables: []string{"kv"},
	})
	e := engineOf(t, mesh, nil)
	known(t, e, mesh)
	exec(t, mesh.Node("n3"), "INSERT INTO kv VALUES (1)") // so that n1 can be ahead of n2
	try(t, mesh.WaitCaughtUp(t.Context()))
	expect := func(when string, columns int, queued bool) {
		t.Helper()
		source, laggard := inspected(t, e, "n1"), inspected(t, e, "n2")
		if sent, ok := tableNamed(source.Publishes["n2"], "kv"); !ok || len(sent.Columns) != columns {
			t.Errorf("%s, n1 publishes %+v; want kv with %d columns", when, source.Publishes["n2"], columns)
		}
		if got, ok := tableNamed(laggard.Receives, "kv"); !ok || got.Missing || len(got.Columns) != columns || laggard.Queued != queued {
			t.Errorf("%s, n2 has %+v; want kv with %d columns", when, laggard, columns)
		}
	}
	receiveJournal := func(node string) {
		exec(t, mesh.Node(node), "ALTER SUBSCRIPTION "+localpg.SubscriptionName(node, "n3")+" REFRESH PUBLICATION WITH (copy_data = false)")
	}
	expect("without the journal", 2, false)
	exec(t, mesh.Node("n3"), "ALTER PUBLICATION mesh ADD TABLE healer_ddl.journal")
	receiveJournal("n1")
	expect("with the journal only on the source", 2, false)
	receiveJournal("n2")
	expect("with the journal on both", 0, true)
}
