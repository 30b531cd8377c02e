package detector

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func TestRoundTrips(t *testing.T) {
	var r roundTrips
	expect := func(when string, want RoundTrip) {
		t.Helper()
		if r.usual != want {
			t.Errorf("%s: %+v: want %+v", when, r.usual, want)
		}
	}
	r.guess(time.Second)
	expect("before any probe", RoundTrip{time.Second, 500 * ms})
	r.add(ms)
	r.guess(time.Second)
	expect("after a probe", RoundTrip{Time: ms})
	for range 20 {
		r.add(2 * time.Second)
		r.add(ms)
		r.add(ms)
		expect("with a server that stalls again and again", RoundTrip{Time: ms})
	}
	for range 5 {
		r.add(280 * ms)
		r.add(300 * ms)
		r.add(330 * ms)
	}
	expect("after the route has changed", RoundTrip{300 * ms, 20 * ms})
}

func TestLimitsFitTheRoundTrip(t *testing.T) {
	type limits struct{ probe, suspect, silent, ttl time.Duration }
	near, far := limits{500 * ms, 750 * ms, 1000 * ms, 1500 * ms}, RoundTrip{280 * ms, 10 * ms}
	for name, c := range map[string]struct {
		trip  RoundTrip
		fixed Fixed
		want  limits
	}{
		"not measured":        {RoundTrip{}, Fixed{}, near},
		"busy local network":  {RoundTrip{40 * ms, 20 * ms}, Fixed{}, near},
		"far":                 {far, Fixed{}, limits{1200 * ms, 2700 * ms, 3600 * ms, 3600 * ms}},
		"all fixed":           {far, Fixed{true, true, true}, near},
		"probe timeout fixed": {far, Fixed{ProbeTimeout: true}, limits{500 * ms, 2700 * ms, 3600 * ms, 3600 * ms}},
		"silence fixed":       {far, Fixed{SilentAfter: true}, limits{500 * ms, 750 * ms, 1000 * ms, 3600 * ms}},
		"time to live fixed":  {far, Fixed{EvidenceTTL: true}, limits{600 * ms, 2700 * ms, 3600 * ms, 1500 * ms}},
		"negative":            {RoundTrip{-time.Hour, -time.Hour}, Fixed{}, near},
		"absurd":              {RoundTrip{math.MaxInt64, math.MaxInt64}, Fixed{}, limits{8 * time.Second, 18 * time.Second, 24 * time.Second, 24 * time.Second}},
	} {
		given := Rules{Fixed: c.fixed}.withDefaults()
		r := given.forRoundTrip(c.trip)
		if got := (limits{DefaultTiming().forRoundTrip(c.trip, given).ProbeTimeout, r.SuspectAfter, r.SilentAfter, r.EvidenceTTL}); got != c.want {
			t.Errorf("%s: %v: want %v", name, got, c.want)
		}
	}
}

// Each piece is judged by its own round trip: a member that is far away does not delay a majority
// that is near.
func TestSilenceIsJudgedByItsRoundTrip(t *testing.T) {
	for _, c := range []struct {
		trip, lasted time.Duration
		want         Life
	}{
		{ms, time.Second, LifeFailed},
		{300 * ms, 3500 * ms, LifeSuspected},
		{300 * ms, 3600 * ms, LifeFailed},
	} {
		now := time.Unix(1000, 0)
		j := NewJudge("n1", []string{"n1", "n2", "n3", "n4", "n5"}, Rules{}, nil, now)
		for observer, trip := range map[string]time.Duration{"n2": ms, "n3": c.trip, "n4": time.Second, "n5": ms} {
			j.Merge(Evidence{Observer: observer, Subject: "n5", Seq: 1, Condition: Hung, Identity: life(1), Lasted: c.lasted, RoundTrip: RoundTrip{Time: trip}}, now)
		}
		j.Evaluate(now)
		if v := j.Verdicts()[4]; v.Life != c.want {
			t.Errorf("%+v: %s: %s", c, v.Life, v.Reason)
		}
	}
}

// What waited in the sockets during a pause counts for longer if it comes from far away, and the
// agent abstains for all of that time.
func TestPauseOutlastsFarEvidence(t *testing.T) {
	now := time.Unix(1000, 0)
	j := NewJudge("n1", []string{"n1", "n2", "n3"}, Rules{}, nil, now)
	now = now.Add(time.Minute)
	for _, observer := range []string{"n2", "n3"} {
		j.Merge(Evidence{Observer: observer, Subject: "n1", Seq: 1, Condition: Refused, Identity: life(1), RoundTrip: RoundTrip{Time: 300 * ms}}, now)
	}
	for range 100 {
		now = now.Add(100 * ms)
		j.Evaluate(now)
		if v := j.Verdicts()[0]; v.Life == LifeFailed {
			t.Fatalf("failed at %s: %s", now, v.Reason)
		}
	}
}

// A server that is far away is reported as silent only until its first probe was answered.
func TestProbeTimeoutFollowsTheRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := func(context.Context) error { <-time.After(700 * ms); return nil }
		answers := 0
		for _, r := range loop(t, &fakeServer{connect: good, wait: idle, ping: slow}, 10*time.Second) {
			if r.c == Answered {
				answers++
			} else if answers > 1 {
				t.Errorf("%s at %s", r.c, r.at)
			}
		}
		if answers < 10 {
			t.Errorf("%d answers", answers)
		}
	})
}
