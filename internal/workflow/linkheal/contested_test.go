package linkheal

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBusyLinksDoNotWaitForAComparison(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		options Options
		// written is how many of the barriers bring a transaction.
		written int64
		after   time.Duration
		ends    bool
	}{
		"busy":      {Options{}, busyBarriers, 2 * holdLimit, true},
		"one write": {Options{}, 1, 2 * holdLimit, false},
		"in time":   {Options{}, busyBarriers, holdLimit / 2, false},
		"idle":      {Options{}, 0, 2 * holdLimit, false},
		"an answer": {Options{Keep: "n1"}, busyBarriers, 2 * holdLimit, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &attempt{options: c.options}
			barrier := s.briefly(func(context.Context) error {
				s.applied = min(s.applied+1, c.written)
				return nil
			})
			for range busyBarriers {
				if err := barrier(t.Context()); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			<-time.After(c.after)
			if err := barrier(t.Context()); (err != nil) != c.ends {
				t.Errorf("%s: the barrier returns %v", name, err)
			}
		})
	}
}
