package verify

import (
	"slices"
	"testing"

	"healer/internal/data/compare/rowsync"
	"healer/postgres/engine"
)

func TestNodeWithoutAPartInATable(t *testing.T) {
	t.Parallel()
	regional, global := rowsync.Table{LeftOut: []string{"n3"}}, rowsync.Table{}
	links := []engine.Pair{{From: "n1", To: "n3"}, {From: "n2", To: "n3"}}
	const equal, incomplete = "EQUAL (some tables are not replicated to n3)", "NOT FULLY COMPARED"
	for name, c := range map[string]struct {
		tables []rowsync.Table
		links  []engine.Pair
		chosen bool
		want   string
	}{
		"on purpose":             {[]rowsync.Table{regional, global}, links, true, equal},
		"without a subscription": {[]rowsync.Table{regional, global}, links[:1], true, incomplete},
		"in no compared table":   {[]rowsync.Table{regional}, links, true, incomplete},
		"in no refreshed table":  {[]rowsync.Table{regional}, links, false, equal},
	} {
		d := document{Report: rowsync.Report{Nodes: []string{"n1", "n2", "n3"}, Tables: c.tables}}
		d.Result = rowsync.Equal
		d.nameLeftOut(c.links, c.chosen)
		notes := d.Tables[0].Notes
		if d.Verdict() != c.want || !slices.Equal(notes, []string{"n3 neither sends nor receives this table"}) {
			t.Errorf("%s: got %q and %q, want %q", name, d.Verdict(), notes, c.want)
		}
	}
}
