package bykey

import (
	"context"
	"testing"
	"time"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// A row of a queue: n1 inserts it, n2 deletes it as soon as it has it. At two readings n2 lacks it and n1 has
// it, although both tables are always equal but for what is on its way.
func TestRowThatComesAndGoes(t *testing.T) {
	t.Parallel()
	row := RowVersion{Present: true, Digest: "a", Author: "n1", At: time.Unix(1, 0)}
	for name, c := range map[string]struct {
		// n1 and n2 say, before and after each barrier, whether the node has the row.
		n1, n2 []bool
		want   []RowState
	}{
		"inserted, then deleted": {[]bool{true, true, false}, []bool{false, false, false}, nil},
		"missing for good":       {[]bool{true, true, true}, []bool{false, false, false}, []RowState{RowDiffers}},
		"inserted again and again": {
			[]bool{true, true, false, true, true}, []bool{false, false, true, false, false}, []RowState{RowUnsettled},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at := 0
			reads := func(has []bool) ReadVersions {
				return func(context.Context, []keyset.Key) ([]RowVersion, error) {
					if has[at] {
						return []RowVersion{row}, nil
					}
					return []RowVersion{{}}, nil
				}
			}
			set := RowSet{Table: topology.TableName{Schema: "public", Name: "queue"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"1"}}}
			barrier := func(context.Context) error { at++; return nil }
			got, err := CompareVersions(t.Context(), map[string]ReadVersions{"n1": reads(c.n1), "n2": reads(c.n2)}, set, barrier, Policy{Rounds: len(c.n1) - 1})
			if err != nil {
				t.Fatal(err)
			}
			if len(got) != len(c.want) || len(got) > 0 && got[0].State != c.want[0] {
				t.Errorf("%+v, want %v", got, c.want)
			}
		})
	}
}
