package health

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/topology"
)

// Clocks has readings of the servers' clocks that were taken together, by node.
type Clocks map[string]topology.ClockReading

// ClocksOf returns the readings of an observation.
func ClocksOf(obs topology.Observation) Clocks {
	out := Clocks{}
	for _, n := range obs.Nodes {
		if !n.Clock.Time.IsZero() {
			out[n.Name] = n.Clock
		}
	}
	return out
}

// Readings that took slowerBy longer than the last ones replace them only after keepClocks.
const (
	slowerBy   = 100 * time.Millisecond
	keepClocks = 30 * time.Second
)

// Update returns the newer readings, unless they are much less precise: one slow answer proves no skew, and
// must not end the report of one.
func (c Clocks) Update(newer Clocks) Clocks {
	slower := false
	for node, now := range newer {
		was, known := c[node]
		if !known || now.Sent.Sub(was.Sent) > keepClocks {
			return newer
		}
		slower = slower || now.Received.Sub(now.Sent) > was.Received.Sub(was.Sent)+slowerBy
	}
	if slower {
		return c
	}
	return newer
}

// lead returns by how much a's clock is ahead of b's, at least and at most. Each was read at an unknown moment
// between sending and receiving, so delays only widen the range. Only durations of this machine's clock count.
func lead(a, b topology.ClockReading) (least, most time.Duration) {
	apart := a.Time.Sub(b.Time)
	return apart - a.Received.Sub(b.Sent), apart - a.Sent.Sub(b.Received)
}

// clockSkew reports the two clocks that are furthest apart, if that is certainly more than the limit.
// Commit timestamps decide conflicts.
func clockSkew(limit time.Duration) Check {
	return func(f Facts) (out []Finding) {
		worst, nodes := limit, slices.Sorted(maps.Keys(f.Clocks))
		for _, ahead := range nodes {
			for _, behind := range nodes {
				least, most := lead(f.Clocks[ahead], f.Clocks[behind])
				if least <= worst {
					continue
				}
				worst, out = least, []Finding{{
					Node: ahead, Code: "clock", Severity: Warning,
					Detail: fmt.Sprintf("the clock of %s is %s ahead of that of %s: where both change a row, the earlier change may win",
						ahead, ((least + most) / 2).Round(limit/10), behind),
					Remedy: "synchronise the clocks (chronyc tracking)",
				}}
			}
		}
		return out
	}
}
