package detector

import (
	"slices"
	"time"
)

// RoundTrip is how long a server usually takes to answer an observer. It is zero while nothing was
// measured.
type RoundTrip struct {
	// Time is the median of the latest probes, Variation the median of their distances from it.
	Time      time.Duration `json:"time"`
	Variation time.Duration `json:"variation,omitempty"`
}

// roundTrips keeps the durations of the latest probes of one server. Unlike TCP's moving averages (RFC 6298), medians ignore
// isolated slow answers. Those come from a retransmission or a brief stall of the server or agent, and must not delay the
// verdict when the server really hangs.
type roundTrips struct {
	latest [15]time.Duration
	count  int
	usual  RoundTrip
}

// add notes the time of a probe that was answered.
func (r *roundTrips) add(took time.Duration) {
	r.latest[r.count%len(r.latest)] = took
	r.count++
	sorted := r.latest
	times := sorted[:min(r.count, len(sorted))]
	r.usual.Time = median(times)
	for i, d := range times {
		times[i] = (d - r.usual.Time).Abs()
	}
	r.usual.Variation = median(times)
}

// guess uses the time that the host took to accept a connection as an estimate until a probe has been answered, because even
// the first session takes several round trips to open. It is not kept as a sample: it includes the name lookup, and a nearby
// proxy accepts at once.
func (r *roundTrips) guess(took time.Duration) {
	if r.count == 0 {
		r.usual = RoundTrip{Time: took, Variation: took / 2} // as RFC 6298 begins
	}
}

// median sorts the times and returns the middle one, the shorter of two.
func median(times []time.Duration) time.Duration {
	slices.Sort(times)
	return times[(len(times)-1)/2]
}

// How many round trips each limit allows for. TCP retransmits a lost packet after one round trip, but at least
// 200 ms, and doubles that time with each further loss. Where the 200 ms dominate, the default limits for a
// local network are longer anyway.
const (
	// tripsToAnswer allows for a probe with one lost packet.
	tripsToAnswer = 4
	// tripsOfSilence allows for a new session (up to nine round trips with TLS and a password) with one lost packet, or for a
	// probe that is lost twice. Evidence stays valid equally long, so that it outlasts a waiting probe.
	tripsOfSilence = 12
	// tripsToAbandon: a new session with several losses.
	tripsToAbandon = 24
	// tripsToRefute: an accusation reaches a member, which probes and sends the answer back.
	tripsToRefute = 3
)

// longestTrip caps the round-trip time, so that neither an overloaded server nor a wrong report can delay verdicts for long.
const longestTrip = 2 * time.Second

// allow returns the time for so many round trips, and no less than floor.
func (r RoundTrip) allow(trips int, floor time.Duration) time.Duration {
	bounded := func(d time.Duration) time.Duration { return min(max(d, 0), longestTrip) }
	return max(floor, time.Duration(trips)*bounded(bounded(r.Time)+2*bounded(r.Variation)))
}

// Fixed says which limits are used exactly as configured. The others are minimums, and grow with the round trip between an
// observer and a server.
type Fixed struct {
	// ProbeTimeout refers to the field of Timing, the others to those of Rules. SilentAfter also covers SuspectAfter.
	ProbeTimeout, SilentAfter, EvidenceTTL bool
}

// forRoundTrip returns the rules adapted to a round-trip time. Evidence includes its round-trip time, so all
// agents apply the same limits to it.
func (r Rules) forRoundTrip(trip RoundTrip) Rules {
	if silent := trip.allow(tripsOfSilence, r.SilentAfter); !r.Fixed.SilentAfter && silent > r.SilentAfter {
		r.SilentAfter, r.SuspectAfter = silent, max(r.SuspectAfter, silent*3/4)
	}
	if !r.Fixed.EvidenceTTL {
		r.EvidenceTTL = trip.allow(tripsOfSilence, r.EvidenceTTL)
	}
	r.RefuteWithin = trip.allow(tripsToRefute, r.RefuteWithin)
	return r
}

// forRoundTrip returns the timing adapted to a round-trip time.
func (t Timing) forRoundTrip(trip RoundTrip, rules Rules) Timing {
	t.ProbeAbandon = trip.allow(tripsToAbandon, t.ProbeAbandon)
	if rules.Fixed.ProbeTimeout {
		return t
	}
	// A probe that waits reports nothing before its timeout, which must therefore stay well within
	// the limits that are fixed.
	rules = rules.forRoundTrip(trip)
	room := min(rules.SilentAfter, rules.EvidenceTTL-t.ProbeInterval) / 2
	t.ProbeTimeout = max(t.ProbeTimeout, min(trip.allow(tripsToAnswer, 0), room))
	return t
}

// Path is the network path from a member to a node's server.
type Path struct {
	Observer, Subject string
	RoundTrip         RoundTrip
	// SilentAfter is how long the observer must go without an answer before it accuses the node.
	SilentAfter time.Duration
}

// Paths returns the paths for which fresh evidence has a round-trip time, sorted by observer and observed node.
func (j *Judge) Paths(now time.Time) []Path {
	var out []Path
	for _, o := range j.voters {
		for _, m := range j.members {
			if r := j.nodes[m].records[o]; r.RoundTrip.Time > 0 && j.fresh(r, now) {
				out = append(out, Path{o, m, r.RoundTrip, j.rules.forRoundTrip(r.RoundTrip).SilentAfter})
			}
		}
	}
	return out
}

// fresh reports whether a member's report on a node is recent enough to count, that is, no older than EvidenceTTL.
func (j *Judge) fresh(r record, now time.Time) bool {
	return now.Sub(r.at) <= j.rules.forRoundTrip(r.RoundTrip).EvidenceTTL
}

// silenceCounts reports whether the observer has had no answer for long enough to accuse the node.
func (j *Judge) silenceCounts(e Evidence) bool {
	return e.Lasted >= j.rules.forRoundTrip(e.RoundTrip).SilentAfter
}

// longestTTL returns the longest validity of any current evidence.
func (j *Judge) longestTTL() time.Duration {
	longest := j.rules.EvidenceTTL
	for _, n := range j.nodes {
		for _, r := range n.records {
			longest = max(longest, j.rules.forRoundTrip(r.RoundTrip).EvidenceTTL)
		}
	}
	return longest
}
