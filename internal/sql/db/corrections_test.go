package db

import (
	"testing"

	"healer/internal/sql/keyset"
)

func TestOriginLSNOfACorrectionCoversItsSpan(t *testing.T) {
	t.Parallel()
	const at = 852_000_000_123_456
	for _, length := range []int64{0, 1, second, 86_400 * second} {
		span, is := Corrected(Correcting(keyset.Span{First: at, Last: at + length}))
		before, after := at-span.First, span.Last-at-length
		if tight := before < millisecond && after < second; !is || !tight || min(before, after) < 0 {
			t.Errorf("%d µs from %d come back as %v", length, int64(at), span)
		}
	}
	if _, is := Corrected(RepairFollows); is {
		t.Error("another repair passes for a correction")
	}
}
