package gossip

import (
	"sync"
	"time"
)

// maxGap is how much time may lie between two checks of this process. A process that was
// stopped, or got no processor, cannot know which members failed meanwhile: its timers have
// run out, and their messages are still unread.
const maxGap = 600 * time.Millisecond

// pauses detects pauses of this process and remembers which members lived before.
type pauses struct {
	// grace is how long after a pause all of them still count as living.
	grace time.Duration

	mu      sync.Mutex
	last    time.Time // the last check
	resumed time.Time // the end of the last pause
	before  []string  // the members that lived before the last pause
}

// check records that the agent's process is running at now. It is called regularly, so a gap of more than maxGap between two
// calls shows that the process was paused. Unless a pause has just ended, check also remembers which members are alive, as listed
// by the callback present.
func (p *pauses) check(now time.Time, present func() []string) {
	p.mu.Lock()
	if !p.last.IsZero() && now.Sub(p.last) > maxGap {
		p.resumed = now
	}
	p.last = now
	p.mu.Unlock()
	if p.recent(now) {
		return
	}
	names := present()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.before = names
}

// recent reports whether the process was paused until just now. After a pause other
// goroutines may call it before the next check.
func (p *pauses) recent(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.last.IsZero() && now.Sub(p.last) > maxGap || !p.resumed.IsZero() && now.Sub(p.resumed) < p.grace
}

// livedBefore returns the members that lived before a pause that has just ended; nil
// when there was none.
func (p *pauses) livedBefore(now time.Time) []string {
	if !p.recent(now) {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.before
}
