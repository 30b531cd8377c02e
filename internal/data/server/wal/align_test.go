package wal

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// alter adds, drops and renames columns, with few names so that they are reused. An attribute's number is
// kept in its Alteration.
func alter(t *rapid.T, attrs []attribute, when era) []attribute {
	for range rapid.IntRange(0, 8).Draw(t, "statements") {
		name := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(t, "name")
		holder := slices.IndexFunc(attrs, func(a attribute) bool { return a.name == name })
		switch i := rapid.IntRange(0, 2*len(attrs)).Draw(t, "column"); {
		case holder >= 0:
			attrs[holder].name, attrs[holder].dropped, attrs[holder].era = "", true, when
		case i >= len(attrs):
			attrs = append(attrs, attribute{name: name, era: when, altered: Alteration{XID: int64(len(attrs))}})
		case !attrs[i].dropped:
			attrs[i].name, attrs[i].era = name, when
		}
	}
	return attrs
}

// An alignment is never wrong, and there is one whenever the order of the commits is known.
func TestAlignNeverGuesses(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		attrs := alter(t, nil, eraBefore)
		var columns []RelColumn
		var want []Alteration
		for _, a := range attrs {
			if !a.dropped {
				columns, want = append(columns, RelColumn{Name: a.name}), append(want, a.altered)
			}
		}
		attrs = alter(t, attrs, eraAfter)
		ordered := rapid.Bool().Draw(t, "ordered")
		for i := range attrs {
			if !ordered && rapid.Bool().Draw(t, "unknown") {
				attrs[i].era = eraUnknown
			}
		}
		got, ok := align(columns, attrs)
		right := ok && slices.EqualFunc(got, want, func(a attribute, w Alteration) bool { return a.altered == w })
		if (ok || ordered) && !right {
			t.Fatalf("%v in %v: got %v, %t, want %v", columns, attrs, got, ok, want)
		}
	})
}
