package drift

import (
	"strings"
	"testing"
	"time"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/topology"
)

// withIndexes is a schema with one table. An index is a name and a digit, its OID.
func withIndexes(table string, indexes ...string) *catalog.Snapshot {
	objects := []*catalog.Object{
		{ID: catalog.ID{OID: 1}, Kind: catalog.Schema, Name: "public"},
		{ID: catalog.ID{OID: 2}, Parent: catalog.ID{OID: 1}, Kind: catalog.Table, Name: table},
	}
	for _, index := range indexes {
		objects = append(objects, &catalog.Object{ID: catalog.ID{OID: uint32(index[1])}, Parent: catalog.ID{OID: 2}, Kind: catalog.Index, Name: index[:1]})
	}
	return new(catalog.Snapshot).With(objects)
}

func TestOnlyNewDifferencesCount(t *testing.T) {
	var sight Baseline
	for _, step := range []struct {
		name   string
		n1, n2 *catalog.Snapshot
		want   string
	}{
		{"first sight", withIndexes("t", "a1"), withIndexes("t"), ""},
		{"the index is rebuilt", withIndexes("t", "a2"), withIndexes("t"), ""},
		{"its table is renamed", withIndexes("u", "a2"), withIndexes("u"), ""},
		{"another one", withIndexes("u", "a2", "b3"), withIndexes("u"), "index public.u.b is only on n1"},
		{"both are gone", withIndexes("u"), withIndexes("u"), ""},
		{"the first is back", withIndexes("u", "a4"), withIndexes("u"), "index public.u.a is only on n1"},
	} {
		r := Report{Differences: sight.newDifferences([]string{"n1", "n2"}, ddl.Differences(map[string]*catalog.Snapshot{"n1": step.n1, "n2": step.n2}))}
		got := ""
		for _, f := range append(r.Findings("n1"), r.Findings("n2")...) {
			got += strings.TrimPrefix(f.Detail, "the schema differs: ")
		}
		if got != step.want {
			t.Errorf("%s: %q, want %q", step.name, got, step.want)
		}
	}
}

func TestOnlyLastingTablesCount(t *testing.T) {
	table := func(name string) Unpublished {
		return Unpublished{Table: topology.TableName{Schema: "public", Name: name}, Written: []string{"n1"}}
	}
	var sight Baseline
	sight.newUnpublished([]Unpublished{table("old")}, true)
	r, began := Report{Unpublished: sight.newUnpublished([]Unpublished{table("old"), table("new")}, true)}, time.Now()
	since := ages{}.next(r, began).next(r, began.Add(minAge/2))
	if early := since.lasted(r, began.Add(minAge-time.Second)).Findings("n1"); len(early) > 0 {
		t.Errorf("too early: %v", early)
	}
	if late := since.lasted(r, began.Add(minAge)).Findings("n1"); len(late) != 1 || !strings.Contains(late[0].Detail, "to public.new, which") {
		t.Errorf("findings are %v", late)
	}
}
