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
		written int64
		after   time.Duration
		ends    bool
	}{
		"busy":      {Options{}, 1, 2 * holdLimit, true},
		"in time":   {Options{}, 1, holdLimit / 2, false},
		"idle":      {Options{}, 0, 2 * holdLimit, false},
		"an answer": {Options{Keep: "n1"}, 1, 2 * holdLimit, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &attempt{options: c.options, applied: 100}
			barrier := s.briefly(func(context.Context) error { return nil })
			s.applied += c.written
			<-time.After(c.after)
			if err := barrier(t.Context()); (err != nil) != c.ends {
				t.Errorf("%s: the barrier returns %v", name, err)
			}
		})
	}
}
