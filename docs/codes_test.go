package docs

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"
)

// TestCodesAreDocumented checks that troubleshooting.md has an entry for every code in the source, and for no other.
func TestCodesAreDocumented(t *testing.T) {
	source, entries := codesInSource(t), codesWithEntries(t)
	// The scan misses codes that are put together at run time or are part of a sentence, and the values of conflict.Reason
	// that mean a problem.
	for _, code := range []string{"nats_tls", "mode_auto", "view_stale", "takeover_slow", "time_unknown", "deletion_unknown", "same_write", "shared_sequence", "sum_unknown"} {
		source[code] = "listed in this test"
	}
	for _, code := range slices.Sorted(maps.Keys(source)) {
		if !slices.Contains(entries, code) {
			t.Errorf("troubleshooting.md has no entry for %s (%s)", code, source[code])
		}
	}
	for _, code := range entries {
		if source[code] == "" {
			t.Errorf("troubleshooting.md has an entry for %s, which the source does not use", code)
		}
	}
}

// codesWithEntries returns the codes in the first column of the rows that give both a cause and a fix.
func codesWithEntries(t *testing.T) (codes []string) {
	t.Helper()
	page, err := os.ReadFile("troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	row, code := regexp.MustCompile("(?m)^\\| (`[^|]+) \\| [^|]+ \\| [^|]+ \\|$"), regexp.MustCompile("`(\\w+)`")
	for _, cells := range row.FindAllStringSubmatch(string(page), -1) {
		for _, m := range code.FindAllStringSubmatch(cells[1], -1) {
			codes = append(codes, m[1])
		}
	}
	return codes
}
