package ledger

import (
	"slices"
	"strings"
	"testing"

	"healer/chaos/check"
	"healer/chaos/history"
)

func TestMisplaced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		outcome          history.Outcome
		promised         bool
		have, lack, want string
	}{
		"promised, on all":   {history.Committed, true, "n1 n2", "", ""},
		"promised, on some":  {history.Committed, true, "n1", "n2", "acknowledged"},
		"promised, on none":  {history.Committed, true, "", "n1 n2", "acknowledged"},
		"unsent, on none":    {history.Committed, false, "", "n1 n2", ""},
		"unsent, on some":    {history.Committed, false, "n1", "n2", "whole"},
		"no answer, on all":  {history.Unknown, false, "n1 n2", "", ""},
		"no answer, on some": {history.Unknown, false, "n2", "n1", "whole"},
		"a failure, on none": {history.Failed, false, "", "n1 n2", ""},
		"a failure, on all":  {history.Failed, false, "n1 n2", "", "phantom"},
	} {
		got, _ := Attempt{Outcome: c.outcome}.Misplaced(c.promised, strings.Fields(c.have), strings.Fields(c.lack))
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestViolationsCountWhatTheyLeaveOut(t *testing.T) {
	t.Parallel()
	got := Violations("whole", slices.Repeat([]string{"a row"}, 13))
	if len(got) != 11 || got[10] != (check.Violation{Checker: "whole", Detail: "and 3 more"}) {
		t.Errorf("got %v", got)
	}
}
