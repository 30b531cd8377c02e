// Package beat lets what waits in different places, and on different hosts, wake at the same moments.
// An idle agent then wakes less often, and each time costs it more than what it wakes for.
package beat

import (
	"context"
	"time"
)

// Until is the time until the wall clock shows a whole multiple of every, but at least half of every.
func Until(now time.Time, every time.Duration) time.Duration {
	left := every - time.Duration(now.UnixNano())%every
	if left < every/2 {
		left += every
	}
	return left
}

// Fast is the detector's default interval, at which an agent wakes anyway. Slow is the multiple that is nearest to a second.
const (
	Fast = 300 * time.Millisecond
	Slow = 3 * Fast
)

// Next delivers the next slow beat. It is for what has to be done about once a second.
func Next() <-chan time.Time { return time.After(Until(time.Now(), Slow)) }

// After lengthens a pause to the next fast beat.
func After(now time.Time, pause time.Duration) time.Duration {
	return pause + (Fast-time.Duration(now.Add(pause).UnixNano())%Fast)%Fast
}

// Signal wakes the reader of a channel with a buffer of one, unless a signal is already pending.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Sleep waits for d, on no beat. It returns false if ctx has ended first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
