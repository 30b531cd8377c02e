package parallel_test

import (
	"errors"
	"testing"

	"healer/internal/concurrent/parallel"
)

// The first call can only end after the last one has, so this hangs unless they run at the same time.
func TestErrorIsThatOfTheFirstCall(t *testing.T) {
	t.Parallel()
	first, last := errors.New("first"), errors.New("last")
	ended := make(chan struct{})
	err := parallel.All(
		func() error { return nil },
		func() error { <-ended; return first },
		func() error { defer close(ended); return last },
	)
	if !errors.Is(err, first) {
		t.Errorf("got %v, want %v", err, first)
	}
}
