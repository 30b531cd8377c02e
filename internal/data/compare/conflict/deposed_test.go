package conflict

import (
	"reflect"
	"testing"

	"healer/internal/sql/keyset"
)

// A rejoin and a readmission give a row of the deposed n1 the same verdict. Apart from the reason, it is that of an operator who
// names n2 as the source.
func TestDeposedPrimaryLosesAlike(t *testing.T) {
	written := func(digest, author string, at int64) Version {
		return Version{Present: true, Digest: digest, Dating: Exact, Stamp: keyset.Stamp{At: at, Author: author}}
	}
	later, earlier := written("a", "n1", 200), written("b", "n2", 100)
	for name, versions := range map[string][]Version{"updated later": {later, earlier}, "inserted": {later, {}}, "deleted": {{}, earlier}} {
		row := Situation{Names: []string{"n1", "n2"}, Versions: versions, Touch: &keyset.Row{}, Strict: true}
		operator, rejoin, readmission := row, row, row
		operator.Source, rejoin.Successor, readmission.Fork = "n2", "n2", &Fork{Node: "n1", Return: Deposed}
		want := LastUpdateWins.Decide(operator)
		want.Reason = ByPrimary
		for way, s := range map[string]Situation{"rejoin": rejoin, "readmission": readmission} {
			for _, got := range []Verdict{LastUpdateWins.Decide(s), Stop.Decide(s), Count(s)} {
				if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(got.Losers, []int{0}) {
					t.Errorf("%s, %s: %+v, want %+v", name, way, got, want)
				}
			}
			if LastUpdateWins.MayMerge(s) {
				t.Errorf("%s, %s: columns of the deposed primary's version may be merged in", name, way)
			}
		}
		if !LastUpdateWins.Settled(rejoin) {
			t.Errorf("%s: a rejoin would read the WAL for evidence", name)
		}
	}
}
