package bykey

import (
	"testing"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
)

// A row that its author has and all others lack was deleted by them; but not if one of
// them has it, or another node wrote it.
func TestDeletedByAll(t *testing.T) {
	t.Parallel()
	const noon = int64(12 * time.Hour / time.Microsecond)
	v := &Verifier{Touched: keyset.New()}
	table := &Compared{Names: []string{"n1", "n2", "n3"}}
	table.setPartings([]Deletion{{
		Holder: "n1", Author: "n1", Of: "n2", All: []string{"n1", "n3"}, At: keyset.Time(0).Add(12 * time.Hour),
	}, {Holder: "n3", Author: "n3", Of: "n3"}, {Holder: "n1", Author: "n1", Of: "n2", All: []string{"n1", "n3"}, Times: []time.Time{keyset.Time(0).Add(13 * time.Hour)}}})
	of := func(at int64, author string) conflict.Version {
		return conflict.Version{Present: true, Digest: "a", Stamp: keyset.Stamp{At: at, Author: author}}
	}
	gone := conflict.Version{}
	for name, c := range map[string]struct {
		versions []conflict.Version
		winner   int
	}{
		"none of the others has it":       {[]conflict.Version{gone, of(noon-1, "n2"), gone}, -1},
		"the others had just this one":    {[]conflict.Version{gone, of(noon+int64(time.Hour/time.Microsecond), "n2"), gone}, -1},
		"its author lacks it":             {[]conflict.Version{of(noon+1, "n3"), of(noon+1, "n3"), gone}, -1},
		"it is later than their progress": {[]conflict.Version{gone, of(noon+1, "n2"), gone}, 1},
		"one has it":                      {[]conflict.Version{gone, of(noon-1, "n2"), of(noon-1, "n2")}, 1},
		"another node has written it":     {[]conflict.Version{gone, of(noon-1, "n3"), of(noon-1, "n3")}, 2},
	} {
		s := &Suspect{Table: table, Touch: &keyset.Row{}, Dated: c.versions}
		if got := v.decide(s); got.Winner != c.winner {
			t.Errorf("%s: %+v, want winner %d", name, got, c.winner)
		}
	}
}
