package observe

import (
	"slices"
	"sync"
	"time"

	"healer/internal/agent/memory"
	"healer/planner"
	"healer/topology"
)

// keptSamples is how many flushed LSNs are kept for each origin. That is enough to measure a lag of a month to within
// 5%.
const keptSamples = 512

// Lags measures, as a duration, how far each node lags behind each origin. It uses only LSNs that this agent has read
// and its own monotonic clock, so the servers' clocks do not matter.
type Lags struct {
	mu      sync.Mutex
	origins map[string]*originWAL
}

// originWAL tracks how an origin's WAL has grown, and how far the other nodes have applied it.
type originWAL struct {
	log topology.LogEnd
	// ends are the origin's flushed LSNs with the time when each was first seen, oldest first. read is when the origin
	// was last observed. reached is the highest LSN that each node has applied or confirmed.
	ends    []endSeen
	read    time.Time
	reached map[string]topology.LSN
	// applied is the LSN of the origin's last transaction that each node has applied. wrote is when one of these last
	// advanced.
	applied map[string]topology.LSN
	wrote   time.Time
}

type endSeen struct {
	lsn topology.LSN
	at  time.Time
}

// NewLags returns Lags without samples.
func NewLags() *Lags { return &Lags{origins: map[string]*originWAL{}} }

// Record adds an observation. It ignores the flushed LSN of a node to which Healer has disabled the subscriptions,
// because a different server may be answering under that name.
func (l *Lags) Record(obs topology.Observation, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, origin := range obs.Nodes {
		fences := func(n topology.NodeState) bool {
			_, fenced := n.FenceOf(origin.Name)
			return fenced
		}
		if !slices.ContainsFunc(obs.Nodes, fences) {
			l.grow(origin, now)
		}
		c := l.origins[origin.Name]
		if c == nil {
			continue
		}
		for _, n := range obs.Nodes {
			if sub, ok := n.From(origin.Name); ok {
				c.reached[n.Name] = max(c.reached[n.Name], sub.Progress)
				c.noteApplied(n.Name, sub.Progress, now)
			}
		}
	}
}

func (c *originWAL) noteApplied(node string, progress topology.LSN, now time.Time) {
	before, known := c.applied[node]
	if known && progress > before {
		c.wrote = now
	}
	c.applied[node] = max(before, progress)
}

// grow records an origin's flushed LSN and the confirmed LSNs of its slots. Unlike a subscriber's progress, the
// confirmed LSN also advances when the origin writes only WAL that is not replicated.
func (l *Lags) grow(origin topology.NodeState, now time.Time) {
	if !origin.Reachable || origin.InRecovery || origin.Flushed == 0 {
		return
	}
	end := memory.EndOf(origin, now)
	c := l.origins[origin.Name]
	if c == nil || !c.log.SameLog(end) {
		c = &originWAL{reached: map[string]topology.LSN{}, applied: map[string]topology.LSN{}}
		l.origins[origin.Name] = c
	}
	c.log = end
	c.read = now
	if len(c.ends) == 0 || end.Flushed > c.ends[len(c.ends)-1].lsn {
		c.ends = append(c.ends, endSeen{end.Flushed, now})
		c.thin()
	}
	for _, s := range origin.Slots {
		if s.Kind == topology.SlotMesh {
			c.reached[s.To] = max(c.reached[s.To], s.Confirmed)
		}
	}
}

// thin drops the least useful sample if there are too many: the one whose neighbours are closest together relative to
// their age.
func (c *originWAL) thin() {
	if len(c.ends) <= keptSamples {
		return
	}
	least := 0.0
	at := 0
	for i := 1; i < len(c.ends)-1; i++ {
		gap := float64(c.ends[i+1].at.Sub(c.ends[i-1].at)) / float64(c.read.Sub(c.ends[i-1].at))
		if at == 0 || gap < least {
			least = gap
			at = i
		}
	}
	c.ends = slices.Delete(c.ends, at, at+1)
}

// Of returns a node's lag behind an origin: the time from when the origin's WAL first passed the LSN that the node has
// reached, until the last observation. The true lag may be longer if the node was already behind at the first
// observation. known is false if no LSN of the node has been seen.
func (l *Lags) Of(origin, node string) (lag time.Duration, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.origins[origin]
	if c == nil || c.reached[node] == 0 {
		return 0, false
	}
	i := slices.IndexFunc(c.ends, func(e endSeen) bool { return e.lsn > c.reached[node] })
	if i < 0 {
		return 0, true
	}
	return c.read.Sub(c.ends[i].at), true
}

// behindAfter is the lag at which a link counts as behind. On a healthy link, LSNs are confirmed within a second.
const behindAfter = 5 * time.Second

// walPage is the size of a WAL page in bytes (XLOG_BLCKSZ).
const walPage = 8192

// behind returns the links that lag by behindAfter or more.
func (l *Lags) behind(obs topology.Observation) (links []planner.Direction) {
	for _, to := range obs.Nodes {
		for _, sub := range to.Subscriptions {
			if !l.Flows(sub.Provider, to.Name) {
				links = append(links, planner.Direction{Provider: sub.Provider, Subscriber: to.Name})
			}
		}
	}
	return links
}

// ofOneWriter returns those of the lagging links during whose lag at most one node was seen to write.
func (l *Lags) ofOneWriter(behind []planner.Direction, now time.Time) []planner.Direction {
	return slices.DeleteFunc(slices.Clone(behind), func(link planner.Direction) bool {
		lag, _ := l.Of(link.Provider, link.Subscriber)
		return l.writersSince(now.Add(-lag-behindAfter)) > 1
	})
}

func (l *Lags) writersSince(since time.Time) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.origins {
		if c.wrote.After(since) {
			n++
		}
	}
	return n
}

// Flows reports whether a link keeps up, as far as is known. It ignores flushed LSNs at a page boundary: the WAL writer
// flushes whole pages, so such an LSN may be in the middle of a record, where no subscriber can confirm it.
func (l *Lags) Flows(origin, node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.origins[origin]
	return c == nil || c.reached[node] == 0 || !slices.ContainsFunc(c.ends, func(e endSeen) bool {
		return e.lsn > c.reached[node] && e.lsn%walPage != 0 && c.read.Sub(e.at) >= behindAfter
	})
}

// Confirmed returns the highest LSN of the origin that the node has applied or confirmed; 0 if unknown.
func (l *Lags) Confirmed(origin, node string) topology.LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.origins[origin]; c != nil {
		return c.reached[node]
	}
	return 0
}
