package linkheal

import (
	"testing"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

// A table with a row filter is never compared, so a mark that waited for that would stay for ever.
func TestMarksWaitOnlyForComparisonsThatCanHappen(t *testing.T) {
	t.Parallel()
	table := topology.TableName{Schema: "public", Name: "users"}
	for _, skipped := range []rowsync.Skipped{{Table: table, Kind: rowsync.SkippedPartial}, {Table: table, Kind: rowsync.SkippedCopying}} {
		var m marked
		m.noteSkipped([]rowsync.Skipped{skipped})
		if waits := m.awaitsComparison(topology.Duplicate{Table: table}, []bykey.RowSet{{Table: table}}); waits != (skipped.Kind == rowsync.SkippedCopying) {
			t.Errorf("%+v: waits is %t", skipped, waits)
		}
		d := topology.Duplicate{Table: table}
		m.lacking = map[string]bool{d.ID(): true}
		if !m.awaitsComparison(d, []bykey.RowSet{{Table: table}}) {
			t.Errorf("%+v: a row that a node lacks is forgotten", skipped)
		}
	}
}
