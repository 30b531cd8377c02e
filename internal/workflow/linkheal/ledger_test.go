package linkheal

import (
	"fmt"
	"strings"
	"testing"

	"healer/topology"
)

// A late child of the first row must not be given to a row that has been merged away since.
func TestChainsOfMergesAreShortened(t *testing.T) {
	t.Parallel()
	for chain, want := range map[string]string{"ab bc cd": "[ad bd]", "ab cb": "[]", "ab ba": "[]", "ab bc cb": "[]"} {
		var marks []topology.Duplicate
		for merge := range strings.FieldsSeq(chain) {
			marks = append(marks, topology.Duplicate{State: topology.DuplicateMerged, Keys: [2][]string{{merge[:1]}, {merge[1:]}}})
		}
		made, ended := shortened(marks)
		var got []string
		for _, d := range made {
			got = append(got, d.Keys[0][0]+d.Keys[1][0])
		}
		if fmt.Sprint(got) != want || len(ended) != len(made) {
			t.Errorf("%s: %v in place of %d, want %s", chain, got, len(ended), want)
		}
	}
}
