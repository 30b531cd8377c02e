package recovery

import (
	"strings"
	"testing"

	"healer/planner"
)

func TestSourceAgainstTails(t *testing.T) {
	p := planner.Plan{Survivors: []string{"n2", "n3", "n4", "n5"}, Lanes: []planner.Lane{{Target: "n3", Rows: true}}}
	for name, c := range map[string]struct{ trusted, primary, want string }{
		"no survivor has a tail":       {"n2 n3 n4 n5", "n5", ""},
		"the primary wins":             {"n3 n4 n5", "n5", "n5"},
		"the primary is the lost node": {"n3 n4 n5", "n1", "n4"},
		"the primary lacks the gap":    {"n3 n4 n5", "n3", "n4"},
		"only a laggard is trusted":    {"n3", "n3", ""},
	} {
		if got := sourceAgainstTails(p, strings.Fields(c.trusted), []string{c.primary}); got != c.want {
			t.Errorf("%s: the source is %q, want %q", name, got, c.want)
		}
	}
}
