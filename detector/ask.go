package detector

import (
	"context"
	"errors"
	"sync"
	"time"
)

// askAgain is the initial delay before asking a member again whose last answer from a node may predate that node's failure. The
// delay doubles with each try.
const askAgain = 10 * time.Millisecond

// asking keeps when each member was last asked.
type asking struct {
	mu      sync.Mutex
	members map[string]*asked
}

type asked struct {
	at    time.Time
	tries int
	busy  bool // the last try has not ended yet
}

// begin reports whether it is time to ask the member, and records the attempt. A member is normally asked once per interval. If
// its answer may predate the node's failure, it is asked more often at first, because its agent may be dying too and still
// accept connections. again is then the delay until the next try, and otherwise zero.
func (a *asking) begin(doubt Doubt, now time.Time, every time.Duration) (again time.Duration, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	last := a.members[doubt.Member]
	if last == nil || now.Sub(last.at) >= 2*every {
		last = &asked{at: now.Add(-every), busy: last != nil && last.busy}
	}
	if last.busy {
		return 0, false
	}
	wait := every
	if !doubt.At.IsZero() {
		again = min(every, askAgain<<min(last.tries, 10))
		wait = again / 2
	}
	if now.Sub(last.at) < wait {
		return 0, false
	}
	last.at, last.tries, last.busy = now, last.tries+1, true
	if a.members == nil {
		a.members = map[string]*asked{}
	}
	a.members[doubt.Member] = last
	return again, true
}

// end records that the attempt has finished.
func (a *asking) end(member string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.members[member].busy = false
}

// ask sends this agent's evidence to a member over a connection, which makes the member probe the node again and report at
// once. If the connection is refused, the member's agent is gone, and nobody needs to wait for its report.
func (d *Detector) ask(ctx context.Context, doubt Doubt) {
	began := d.opts.Now()
	again, ok := d.asking.begin(doubt, began, d.opts.Timing.ProbeInterval)
	if !ok {
		return
	}
	d.mu.Lock()
	own := d.judge.Own(began)
	d.mu.Unlock()
	d.done.Go(func() {
		err := d.sendTo(ctx, doubt.Member, own)
		d.asking.end(doubt.Member)
		switch {
		case errors.Is(err, ErrAgentGone):
			d.mu.Lock()
			d.judge.AgentGone(doubt.Member, began)
			d.mu.Unlock()
			d.evaluateSoon()
		case again > 0:
			select {
			case <-time.After(again):
				d.evaluateSoon()
			case <-ctx.Done():
			}
		}
	})
}

func (d *Detector) sendTo(ctx context.Context, member string, own []Evidence) error {
	timing := d.opts.Timing
	if beside, ok := d.loops[member]; ok {
		timing = beside.adaptedTiming() // the round trip to an agent is that to its server
	}
	ctx, cancel := context.WithTimeout(ctx, timing.ProbeTimeout)
	defer cancel()
	return d.opts.Gossip.Tell(ctx, member, own)
}
