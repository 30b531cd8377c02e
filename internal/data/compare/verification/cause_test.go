package verification

import (
	"testing"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
)

// A cause is named only where the log or the versions show it.
func TestCause(t *testing.T) {
	at := func(second int) time.Time { return time.Date(2026, 1, 1, 12, 0, second, 0, time.UTC) }
	has := func(node, author string, second int) bykey.RowVersion {
		return bykey.RowVersion{Node: node, Present: true, Author: author, At: at(second)}
	}
	lacks := func(node string) bykey.RowVersion { return bykey.RowVersion{Node: node} }
	updated := bykey.Wrote{Updated: true}
	for name, c := range map[string]struct {
		how      bykey.Wrote
		versions []bykey.RowVersion
		want     string
	}{
		"written under a stranger's origin":     {bykey.Wrote{}, []bykey.RowVersion{has("n1", "n1", 1), has("n2", "", 2), has("n3", "n1", 1)}, NotSent},
		"deleted under one":                     {bykey.Wrote{Unsent: true}, []bykey.RowVersion{has("n1", "n1", 1), lacks("n2"), has("n3", "n1", 1)}, NotSent},
		"received under an origin that is gone": {bykey.Wrote{}, []bykey.RowVersion{has("n1", "n1", 1), has("n2", "", 1), lacks("n3")}, ""},
		"each has the other's write":            {updated, []bykey.RowVersion{has("n1", "n2", 2), has("n2", "n1", 1)}, Conflict},
		"a third one has the later write":       {bykey.Wrote{}, []bykey.RowVersion{has("n1", "n1", 1), has("n2", "n1", 1), has("n3", "n2", 2)}, Conflict},
		"one has skipped a transaction":         {updated, []bykey.RowVersion{has("n1", "n1", 1), has("n2", "n2", 2), has("n3", "n2", 2)}, ""},
		"an update of a missing row":            {updated, []bykey.RowVersion{has("n1", "n1", 1), lacks("n2"), has("n3", "n1", 1)}, UpdateMissing},
		"an insert that is missing":             {bykey.Wrote{}, []bykey.RowVersion{has("n1", "n1", 1), lacks("n2"), has("n3", "n1", 1)}, ""},
		"times that are gone":                   {bykey.Wrote{}, []bykey.RowVersion{{Node: "n1", Present: true}, {Node: "n2", Present: true}}, ""},
	} {
		if got := cause(c.how, c.versions); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
