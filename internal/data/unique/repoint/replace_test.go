package repoint

import (
	"testing"

	"healer/internal/data/unique/duplicate"
)

func TestRowThatWasWrittenSinceItLostIsJudgedAgain(t *testing.T) {
	t.Parallel()
	v := duplicate.Verdict{Outcome: duplicate.Replace}
	v.Rows[0].Node, v.Rows[0].Xmin = "n1", "7"
	for _, c := range []struct {
		node, saved, locked string
		want                bool
	}{{"n1", "7", "7", false}, {"n1", "8", "8", true}, {"n3", "20", "20", false}, {"n3", "20", "21", true}} {
		if got := outdated(v, c.node, c.saved, c.locked); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
