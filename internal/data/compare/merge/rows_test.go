package merge

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/compare/rowsync"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// A table is compared by its written rows only if all logs have all of them.
func TestWrittenRowsOrWholeTables(t *testing.T) {
	t.Parallel()
	name := func(n string) topology.TableName { return topology.TableName{Schema: "public", Name: n} }
	var specs []rowsync.Spec
	for _, n := range []string{"filtered", "quiet", "rows", "truncated"} {
		specs = append(specs, rowsync.Spec{Name: name(n), Columns: []string{"id"}})
	}
	var rows rowsByTable
	for _, n := range []string{"rows", "truncated", "elsewhere", "rows"} {
		rows.add(name(n), []string{"id"}, []keyset.Key{{"1"}})
	}
	got := rows.choose(specs, map[topology.TableName]bool{name("filtered"): true, name("truncated"): true})
	if diff := cmp.Diff([]rowsync.Spec{
		{Name: name("filtered"), Columns: []string{"id"}},
		{Name: name("rows"), Columns: []string{"id"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}}},
		{Name: name("truncated"), Columns: []string{"id"}},
	}, got); diff != "" {
		t.Errorf("compared again (-want +got):\n%s", diff)
	}
}
