package merge

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/compare"
	"healer/rescue"
	"healer/topology"
)

// A table is compared by its written rows only if all logs have all of them.
func TestWrittenRowsOrWholeTables(t *testing.T) {
	t.Parallel()
	name := func(n string) topology.TableName { return topology.TableName{Schema: "public", Name: n} }
	var specs []compare.Spec
	for _, n := range []string{"filtered", "quiet", "rows", "truncated"} {
		specs = append(specs, compare.Spec{Name: name(n), Columns: []string{"id"}})
	}
	var rows rowsByTable
	for _, n := range []string{"rows", "truncated", "elsewhere", "rows"} {
		rows.add(name(n), []string{"id"}, []rescue.Key{{"1"}})
	}
	got := rows.choose(specs, map[topology.TableName]bool{name("filtered"): true, name("truncated"): true})
	if diff := cmp.Diff([]compare.Spec{
		{Name: name("filtered"), Columns: []string{"id"}},
		{Name: name("rows"), Columns: []string{"id"}, KeyColumns: []string{"id"}, Keys: []rescue.Key{{"1"}}},
		{Name: name("truncated"), Columns: []string{"id"}},
	}, got); diff != "" {
		t.Errorf("compared again (-want +got):\n%s", diff)
	}
}
