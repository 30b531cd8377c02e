package repoint

import (
	"errors"
	"testing"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
)

func TestNothingIsWrittenWithoutAGate(t *testing.T) {
	t.Parallel()
	p := &pass{Writer: &Writer{}, node: &node{Survivor: &bykey.Survivor{}}}
	if err := p.save(t.Context(), []gate.Saved{{}}); !errors.Is(err, gate.ErrMissing) {
		t.Errorf("got %v, want a refusal", err)
	}
}
