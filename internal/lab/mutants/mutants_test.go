package mutants

import (
	"path/filepath"
	"slices"
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

// TestFit checks that every mutant fits the present code, and that the result compiles.
// Two that change the same place are not built together.
func TestFit(t *testing.T) {
	pgtest.Exhaustive(t)
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, m := range All() {
		if seen[m.Name] || m.What == "" || len(m.edits) == 0 {
			t.Errorf("mutant %q has no name of its own, or does nothing", m.Name)
		}
		seen[m.Name] = true
		if _, err := overlay(root, t.TempDir(), []Mutant{m}); err != nil {
			t.Error(err)
		}
	}
	if len(seen) < 10 {
		t.Errorf("%d mutants, want ten at least", len(seen))
	}
	together := slices.DeleteFunc(All(), func(m Mutant) bool { return m.Name == "own_time" })
	if err := Build(t.Context(), root, t.TempDir(), "", "./internal/data/carry/replay ./keeper ./detector ./events ./executor ./postgres/engine ./internal/workflow/... ./internal/agent", together...); err != nil {
		t.Error(err)
	}
}

// TestUnfit checks that a mutant whose text is missing from the source is an error.
func TestUnfit(t *testing.T) {
	m := Mutant{Name: "gone", What: "-", edits: []edit{{"internal/data/carry/replay/gap.go", "this is not in it", ""}}}
	if _, err := overlay("../../..", t.TempDir(), []Mutant{m}); err == nil {
		t.Error("it was built")
	}
}
