package primary

import (
	"maps"
	"sync"
	"time"
)

// Balancers tracks the load balancers that run health checks for the primary: how often each one asks, and which answers it got.
// The zero value is ready to use, and it is safe for concurrent use.
type Balancers struct {
	mu             sync.Mutex
	askers         map[string]checks
	asked, cleaned time.Time
}

// checks is the recent history of one load balancer's health checks.
type checks struct {
	last time.Time
	// pauses are the intervals that preceded the last two checks, the latest first.
	pauses [2]time.Duration
	// passed counts the successful checks since the balancer last considered the node down; failed counts consecutive failures.
	passed, failed int
	// elsewhere is set if the balancer reported in its last check that it sends clients to another node.
	elsewhere bool
}

const (
	// Anybody can send a health check, so the number of tracked balancers is limited, and idle ones are forgotten.
	maxBalancers = 1024
	forgetAfter  = 30 * time.Second
	// A balancer may need failedChecks failures before it takes a node to be down. It repeats a failed check within repeatWithin.
	failedChecks = 3
	repeatWithin = 300 * time.Millisecond
	// usualPause is the assumed check interval until the real one is known: a balancer may check less often once a node is up.
	usualPause = time.Second
)

// Told records the answer that a balancer was given to a health check.
func (b *Balancers) Told(who string, primary bool, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.asked = now
	if now.Sub(b.cleaned) > forgetAfter {
		maps.DeleteFunc(b.askers, func(_ string, c checks) bool { return now.Sub(c.last) > forgetAfter })
		b.cleaned = now
	}
	c, known := b.askers[who]
	switch {
	case known:
		c.pauses = [2]time.Duration{now.Sub(c.last), c.pauses[0]}
	case len(b.askers) >= maxBalancers:
		return
	case b.askers == nil:
		b.askers = map[string]checks{}
	}
	c.last = now
	if primary {
		c.passed, c.failed = c.passed+1, 0
	} else {
		c.failed++
		if c.failed >= failedChecks {
			c.passed = 0
		}
	}
	b.askers[who] = c
}

// Said records whether the balancer reported another node as up, in the check that was just passed to Told.
func (b *Balancers) Said(who string, elsewhere bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c, known := b.askers[who]; known {
		c.elsewhere = elsewhere
		b.askers[who] = c
	}
}

// Elsewhere reports whether a balancer still sends clients to another node. It only knows of balancers that report this.
func (b *Balancers) Elsewhere(now time.Time) bool {
	return b.some(func(c checks) bool { return c.elsewhere && now.Sub(c.last) < 2*max(c.pauses[0], usualPause) })
}

// Follow reports whether some caller checks repeatedly, like a load balancer and unlike a person. If so, clients will follow the
// primary when it moves.
func (b *Balancers) Follow(now time.Time) bool {
	return b.some(func(c checks) bool { return c.pauses[1] > 0 && now.Sub(c.last) < forgetAfter })
}

func (b *Balancers) some(is func(checks) bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range b.askers {
		if is(c) {
			return true
		}
	}
	return false
}

// Any reports whether there has been a health check recently.
func (b *Balancers) Any(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.asked.IsZero() && now.Sub(b.asked) < forgetAfter
}

// Misled reports whether a balancer still sends clients to this node. A caller that has checked only once or twice is assumed to
// be a person, and one that has missed a check to have stopped.
func (b *Balancers) Misled(now time.Time) bool {
	return b.some(func(c checks) bool {
		next := 2 * min(c.pauses[0], c.pauses[1])
		switch {
		case next == 0 || c.passed == 0:
			return false
		case c.failed > 0:
			next = repeatWithin
		case c.passed <= len(c.pauses):
			next = max(next, usualPause)
		}
		return now.Sub(c.last) < next
	})
}
