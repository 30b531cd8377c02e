package keyset

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// TestKeyEncoding: keys are equal exactly when their encodings are.
func TestKeyEncoding(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := rapid.SliceOfN(rapid.StringOfN(rapid.SampledFrom([]rune{'a', 'b', 0, 1, 'é'}), 0, 4, -1), 1, 3)
		a, b := Key(draw.Draw(t, "a")), Key(draw.Draw(t, "b"))
		if got := DecodeKey(a.Encode()); !slices.Equal(got, a) {
			t.Fatalf("%q came back as %q", a, got)
		}
		if slices.Equal(a, b) != (a.Encode() == b.Encode()) {
			t.Fatalf("%q and %q", a, b)
		}
	})
}
