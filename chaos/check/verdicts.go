package check

import (
	"fmt"
	"slices"
	"sort"
	"time"

	"healer/chaos/history"
	"healer/events"
)

// leeway is how long after a fault's end, or after the beginning of one that costs the
// majority, earlier conclusions may still be published.
const leeway = 2 * time.Second

// verdicts: a node is judged failed only while a fault makes it unavailable.
func verdicts(f *facts) (found []string) {
	for _, e := range f.Events {
		at, known := f.at(e)
		if e.Kind() != events.NodeFailed || !known {
			continue
		}
		if !slices.ContainsFunc(f.Faults, func(x history.FaultRecord) bool {
			return slices.Contains(x.Lost, e.Subject) && x.From <= at && at <= x.Over(never-leeway)+leeway
		}) {
			found = append(found, fmt.Sprintf("%s was judged failed at %s by %s, and no fault had taken it away: %s",
				e.Subject, at.Round(time.Millisecond), e.Source, e.Data))
		}
	}
	return found
}

// majority: no agent acts while a fault costs the majority.
func majority(f *facts) (found []string) {
	for _, x := range f.minorities() {
		for _, e := range f.Events {
			at, known := f.at(e)
			acts := e.Kind() == events.NodeFailed || e.Kind() == events.RecoveryStarted || e.Kind() == events.SlotReleased
			if known && acts && at > x.from+leeway && at < f.certainUntil(x) {
				found = append(found, fmt.Sprintf("%s of %s at %s, while %s cost the majority from %s to %s",
					e.Kind(), e.Subject, at.Round(time.Millisecond), x.what, x.from.Round(time.Millisecond), x.until.Round(time.Millisecond)))
			}
		}
	}
	return found
}

// certainUntil returns when the healing began that has brought the majority back. An agent votes before it is seen to have started.
func (f *facts) certainUntil(m minority) time.Duration {
	until := m.until
	for _, x := range f.Faults {
		if x.Healing > 0 && m.until <= x.Until+seam {
			until = min(until, x.Healing)
		}
	}
	return until
}

// minority is a time without a majority.
type minority struct {
	what        string
	from, until time.Duration
}

// seam is how long the pause between two records of faults may be that count as one time
// without a majority.
const seam = 10 * time.Millisecond

// minorities returns the times without a majority. Consecutive faults are joined, because
// a record also ends when other nodes become unavailable than before.
func (f *facts) minorities() []minority {
	var all []minority
	faults := slices.Clone(f.Faults)
	sort.SliceStable(faults, func(i, j int) bool { return faults[i].From < faults[j].From })
	for _, x := range faults {
		if !x.CostsMajority {
			continue
		}
		if n := len(all) - 1; n >= 0 && x.From <= all[n].until+seam {
			all[n].until = max(all[n].until, x.Over(f.Length))
			continue
		}
		all = append(all, minority{what: x.Kind + " of " + x.Target, from: x.From, until: x.Over(f.Length)})
	}
	return all
}

// Healing is the result of one loss of a node.
type Healing struct {
	// Fault is the kind of the fault, Node what was lost.
	Fault string `json:"fault"`
	Node  string `json:"node"`
	// LastedMS is the duration of the fault in milliseconds.
	LastedMS float64 `json:"lasted_ms"`
	// DetectedMS is the time from the fault to node.failed, VerifiedMS that to
	// recovery.verified, in milliseconds; 0 if there was no such event.
	DetectedMS float64 `json:"detected_ms,omitempty"`
	VerifiedMS float64 `json:"verified_ms,omitempty"`
	// Refused: the recovery was refused.
	Refused bool `json:"refused,omitempty"`
	// Incomplete: the recovery reported that it left out a node that was not lost.
	Incomplete bool `json:"incomplete,omitempty"`
	// spared: no agent judged it failed, and it may have continued to work.
	spared bool
}

// Healings returns every loss of a node in the run. Events from agents with another clock
// are ignored.
func Healings(r Run) []Healing { return gather(r).healings() }

func (f *facts) healings() (all []Healing) {
	for _, x := range f.Faults {
		for _, n := range x.Lost {
			h := Healing{Fault: x.Kind, Node: n, LastedMS: ms(x.Over(f.Length) - x.From)}
			end := f.again(x, n)
			h.DetectedMS, _ = f.first(events.NodeFailed, n, x.From, end)
			h.VerifiedMS, _ = f.first(events.RecoveryVerified, n, x.From, end)
			_, h.Refused = f.first(events.RecoveryRefused, n, x.From, end)
			_, h.Incomplete = f.first(events.RecoveryIncomplete, n, x.From, end)
			h.spared = x.Spares && h.DetectedMS == 0
			all = append(all, h)
		}
	}
	return all
}

// again returns when the node was lost the next time; the end of the run if it was not.
func (f *facts) again(x history.FaultRecord, node string) time.Duration {
	next := f.Length + leeway
	for _, y := range f.Faults {
		if y.From > x.From && slices.Contains(y.Lost, node) {
			next = min(next, y.From)
		}
	}
	return next
}

// first returns how many milliseconds into a time the first event of the kind about the node happened.
func (f *facts) first(k events.Kind, node string, from, to time.Duration) (after float64, found bool) {
	for _, e := range f.Events {
		if at, known := f.at(e); e.Kind() == k && e.Subject == node && known && at >= from && at <= to {
			after, found, to = ms(at-from), true, at
		}
	}
	return after, found
}

// RTO returns the longest time, in milliseconds, from a loss to its verified recovery; 0
// if nothing was recovered.
func RTO(r Run) (longest float64) {
	for _, h := range Healings(r) {
		longest = max(longest, h.VerifiedMS)
	}
	return longest
}

// ms rounds to one decimal place.
func ms(d time.Duration) float64 {
	return float64(d.Round(100*time.Microsecond)) / float64(time.Millisecond)
}

// healed: if a node is lost for long while a majority is alive, its recovery is verified,
// or it is reported why not or which node was left out.
func healed(f *facts) (found []string) {
	if f.Patience == 0 {
		return nil
	}
	for _, h := range f.healings() {
		if h.VerifiedMS == 0 && !h.Refused && !h.Incomplete && !h.spared && h.LastedMS > ms(f.Patience) && !f.paralysed(h) {
			found = append(found, fmt.Sprintf("%s was lost for %.0f ms by %s, and its recovery was neither verified nor refused", h.Node, h.LastedMS, h.Fault))
		}
	}
	return found
}

// paralysed reports whether there was no majority at some time after the node was lost.
func (f *facts) paralysed(h Healing) bool {
	return slices.ContainsFunc(f.Faults, func(x history.FaultRecord) bool {
		return x.CostsMajority && slices.ContainsFunc(f.Faults, func(y history.FaultRecord) bool {
			return slices.Contains(y.Lost, h.Node) && x.From < y.Over(never) && y.From < x.Over(never)
		})
	})
}
