package recovery

import (
	"slices"
	"testing"

	"healer/internal/sql/keyset"
	"healer/internal/workflow/gap"
)

// A waiting replay looks at the rows of the laggards that have their gap already, and gives them back.
func TestWaitingReplaySeesRowsOfOthers(t *testing.T) {
	t.Parallel()
	r := &Run{laggards: map[string]*gap.Laggard{"n3": {}, "n4": {}, "n5": {}}}
	for _, l := range r.laggards { // its own are of an earlier attempt
		if err := l.SetTouched(keyset.New()); err != nil {
			t.Fatal(err)
		}
	}
	own, first, second := r.laggards["n3"], r.laggards["n4"].Touched(), r.laggards["n5"].Touched()
	all, done := r.otherTouchedKeys(own)
	if len(all) != 2 || !slices.Contains(all, first) || !slices.Contains(all, second) {
		t.Errorf("the rows of %d laggards, want those of the two others", len(all))
	}
	if keys, _ := r.laggards["n4"].Borrow(); keys != nil {
		t.Error("a laggard may drop the rows that are looked at")
	}
	done()

	_, used := r.laggards["n5"].Borrow()
	all, done = r.otherTouchedKeys(own)
	if len(all) != 1 || all[0] != first {
		t.Errorf("the rows of %d laggards, want those of the one that is not in use", len(all))
	}
	done()
	used()
	for name, l := range r.laggards {
		if keys, _ := l.Borrow(); keys == nil {
			t.Errorf("%s stays locked", name)
		}
	}
}
