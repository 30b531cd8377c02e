package verify

import (
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
)

func TestWinnerOfARecoveryByRows(t *testing.T) {
	t.Parallel()
	operators := rowsync.ByEvidence{Prefer: "n3"}
	for name, c := range map[string]struct {
		step rowsync.Mode
		want rowsync.Winner
	}{
		"the operator's":    {rowsync.Mode{Options: rowsync.Options{Winner: rowsync.ByEvidence{Strict: true}}}, operators},
		"the policy stop":   {rowsync.Mode{Conflicts: conflict.Stop}, rowsync.ByEvidence{Prefer: "n3", Contested: true}},
		"a deposed primary": {rowsync.Mode{Options: rowsync.Options{Winner: rowsync.Successor("n2")}}, rowsync.Successor("n2")},
	} {
		if got := winnerOf(operators, c.step); got != c.want {
			t.Errorf("%s: the winner is %#v, want %#v", name, got, c.want)
		}
	}
}
