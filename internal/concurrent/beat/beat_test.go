package beat

import (
	"testing"
	"time"
)

func TestUntil(t *testing.T) {
	const every = 300 * time.Millisecond
	for _, c := range []struct{ past, want time.Duration }{
		{0, every},
		{time.Millisecond, every - time.Millisecond},
		{every / 2, every / 2},
		{every/2 + time.Millisecond, every + every/2 - time.Millisecond},
		{every - time.Microsecond, every + time.Microsecond}, // a timer that fired early
	} {
		beat := time.Unix(1_800_000_000, 0) // a whole multiple
		if got := Until(beat.Add(c.past), every); got != c.want {
			t.Errorf("%s after a beat the next is in %s, want %s", c.past, got, c.want)
		}
	}
}

func TestAfter(t *testing.T) {
	beat := time.Unix(1_800_000_000, 0)
	for pause, want := range map[time.Duration]time.Duration{Slow: Slow, Slow + 1: Slow + Fast, time.Second: Slow + Fast} {
		if got := After(beat, pause); got != want {
			t.Errorf("a pause of %s lasts %s, want %s", pause, got, want)
		}
	}
}
