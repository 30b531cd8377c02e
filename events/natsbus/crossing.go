package natsbus

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	// crossingPause must be longer than a round trip between any two agents.
	crossingPause = time.Second
	// crossingMemory is longer than the time between two attempts to make a route.
	crossingMemory = 5 * time.Second
)

// crossing lets two distant servers agree on a route. If they dial each other within half a round trip, each keeps
// the incoming connection and closes the other as a duplicate, so both are lost. NATS then spreads their next
// attempts over 100 ms, which at a round trip of 300 ms goes wrong again for about a minute. So after a duplicate
// the server with the lower ID holds back the other's connection until its own has arrived.
type crossing struct {
	mu   sync.Mutex
	self string
	last time.Time
}

// watch is told each notice of the server with that ID: it has no callback for a duplicate.
func (c *crossing) watch(self, format string, v []any) {
	if strings.Contains(fmt.Sprintf(format, v...), "closed: Duplicate Route") {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.self, c.last = self, time.Now()
	}
}

// admit returns when a connection from the server with that ID may go on.
func (c *crossing) admit(peer string) {
	c.mu.Lock()
	holds := c.self < peer && time.Since(c.last) < crossingMemory
	c.mu.Unlock()
	if holds {
		<-time.After(crossingPause)
	}
}
