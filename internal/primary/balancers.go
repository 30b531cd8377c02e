package primary

import (
	"maps"
	"sync"
	"time"
)

// Balancers keeps who asks for the primary, how often, and what they were told. Its zero value is ready, and it is
// safe for concurrent use.
type Balancers struct {
	mu             sync.Mutex
	askers         map[string]checks
	asked, cleaned time.Time
}

// checks are those of one balancer.
type checks struct {
	last time.Time
	// pauses are those before the last two.
	pauses [2]time.Duration
	// passed is how many have passed since it last took the node to be down, failed how many have failed in a row.
	passed, failed int
	// elsewhere is set if it has said with its last check that it sends clients to another node.
	elsewhere bool
}

const (
	// Anybody may ask, so only so many are kept, and only while they keep asking.
	maxBalancers = 1024
	forgetAfter  = 30 * time.Second
	// A balancer may believe only so many failed checks, and repeats them within that time.
	failedChecks = 3
	repeatWithin = 300 * time.Millisecond
	// usualPause stands in until a balancer's pause is known: it may ask a node less often once that is up.
	usualPause = time.Second
)

// Told notes the answer to a check.
func (b *Balancers) Told(who string, primary bool, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.asked = now; now.Sub(b.cleaned) > forgetAfter {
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
	if c.last = now; primary {
		c.passed, c.failed = c.passed+1, 0
	} else if c.failed++; c.failed >= failedChecks {
		c.passed = 0
	}
	b.askers[who] = c
}

// Said notes whether a balancer, with the check that was just Told, has another node up.
func (b *Balancers) Said(who string, elsewhere bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c, known := b.askers[who]; known {
		c.elsewhere = elsewhere
		b.askers[who] = c
	}
}

// Elsewhere reports whether a balancer still sends clients to another node, as far as balancers say so.
func (b *Balancers) Elsewhere(now time.Time) bool {
	return b.some(func(c checks) bool { return c.elsewhere && now.Sub(c.last) < 2*max(c.pauses[0], usualPause) })
}

// Follow reports whether somebody keeps asking, as a person does not: then clients follow the role.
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

// Any reports whether somebody has asked lately.
func (b *Balancers) Any(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.asked.IsZero() && now.Sub(b.asked) < forgetAfter
}

// Misled reports whether a balancer still sends clients here. One that has asked only once or twice, or has
// missed a check, is taken to be a person or gone.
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
