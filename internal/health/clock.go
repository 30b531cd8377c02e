package health

import (
	"maps"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/topology"
)

// Clocks has readings of the servers' clocks, by node, all taken at about the same time.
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

// New readings that took more than slowerBy longer than the previous ones replace those only after keepClocks.
const (
	slowerBy   = 100 * time.Millisecond
	keepClocks = 30 * time.Second
)

// Update returns the newer readings, unless they are much less precise. A slow answer is too imprecise to prove a skew, and so
// would otherwise clear the finding for a skew that still exists.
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

// lead returns the minimum and maximum by which a's clock is ahead of b's. Each clock was read at an unknown moment between
// sending and receiving, so network delays only widen the range. The local clock is only used to measure durations.
func lead(a, b topology.ClockReading) (least, most time.Duration) {
	apart := a.Time.Sub(b.Time)
	return apart - a.Received.Sub(b.Sent), apart - a.Sent.Sub(b.Received)
}

// clockSkew reports the two clocks that are furthest apart, if they certainly differ by more than the limit. Skew matters because
// conflicts are resolved by commit timestamp.
func clockSkew(limit time.Duration) Check {
	return func(f Facts) (out []Finding) {
		worst, nodes := limit, slices.Sorted(maps.Keys(f.Clocks))
		for _, ahead := range nodes {
			for _, behind := range nodes {
				least, most := lead(f.Clocks[ahead], f.Clocks[behind])
				if least <= worst {
					continue
				}
				worst, out = least, []Finding{codes.New("clock").On(ahead).
					Reportf(Warning, "the clock of %s is %s ahead of the clock of %s: if both nodes change the same "+
						"row, the earlier change may win", ahead, ((least + most) / 2).Round(limit/10), behind)}
			}
		}
		return out
	}
}
