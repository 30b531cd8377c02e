package schemachange

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// The column was 13 before it was multiplied by 100. A write is the first letter of its role, and its value.
func TestTrace(t *testing.T) {
	t.Parallel()
	roles := map[byte]role{'s': isSource, 'o': hasOldShape, 'f': hasFollowed, 'a': isAbsent, 'c': isCopied, 'u': hasCast}
	for name, c := range map[string]struct{ writes, stale, fresh, suspect string }{
		"the source passes an old value on":          {"o13 s13", "13", "", ""},
		"it sets the same number again":              {"o13 s1300 s13", "", "13 1300", ""},
		"a follower passes it on after a fresh one":  {"o13 f1300 f13", "13", "1300", ""},
		"a fresh value is sent back":                 {"s1300 o1300", "", "1300", ""},
		"and then converted twice":                   {"s1300 o1300 f130000", "", "1300", "130000"},
		"an absent node sends another value":         {"a5 s5", "", "", "5"},
		"a follower has converted that":              {"a5 f500", "", "", "5 500"},
		"a repair brings a value":                    {"c7 s7", "", "", "7"},
		"a follower passes its cast on":              {"u13 s13", "", "", "13"},
		"or what the source has written":             {"s1300 u1300", "", "1300", ""},
		"a follower sets the column to a new number": {"o13 f42", "13", "42", ""},
	} {
		row := traces{}.of(nil)
		for w := range strings.FieldsSeq(c.writes) {
			row.note(w[:1], roles[w[0]], "v"+w[1:])
		}
		var got []string
		for _, values := range []map[string]bool{row.stale, row.fresh, row.suspect} {
			got = append(got, strings.ReplaceAll(strings.Join(slices.Sorted(maps.Keys(values)), " "), "v", ""))
		}
		if want := []string{c.stale, c.fresh, c.suspect}; !slices.Equal(got, want) {
			t.Errorf("%s: stale, fresh and suspect are %q, want %q", name, got, want)
		}
	}
}
