package gossip

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Conflict is two agents under one name. memberlist reports it on third members only,
// so those notify the two.
type Conflict struct {
	Name string `json:"name"`
	// Holder keeps the name; messages of Refused are ignored.
	Holder  Instance `json:"holder"`
	Refused Instance `json:"refused"`
}

// conflictRepeat is the time after which the same conflict is reported again.
const conflictRepeat = 10 * time.Second

// conflicts keeps what this agent knows about names that are used twice.
type conflicts struct {
	self Instance
	name string
	// after is how long an agent must have been a member before only an older one can
	// take its name.
	after time.Duration

	mu sync.Mutex
	// joined is when this agent first had contact with another; zero until then.
	joined time.Time
	// reported has when each refused instance was last reported.
	reported map[string]time.Time
	// notify has the conflicts of which the two agents are to be notified.
	notify chan Conflict
	// lost is the conflict in which this agent is the one refused; last the
	// latest one in which it kept its name, at when.
	lost, last *Conflict
	at         time.Time
}

func newConflicts(name string, self Instance, after time.Duration) *conflicts {
	return &conflicts{name: name, self: self, after: after, reported: map[string]time.Time{}, notify: make(chan Conflict, 16)}
}

// found notes a conflict that memberlist's message about a living member has shown,
// between others or with this agent. It never blocks.
func (c *conflicts) found(k Conflict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if now.Sub(c.reported[k.Refused.ID]) < conflictRepeat {
		return
	}
	if k.Name == c.name && (c.joined.IsZero() || now.Sub(c.joined) < c.after) {
		return // the others decide which of the two is the second
	}
	select {
	case c.notify <- k:
	default:
		return // the next message shows it again
	}
	for id, at := range c.reported {
		if now.Sub(at) >= conflictRepeat {
			delete(c.reported, id)
		}
	}
	c.reported[k.Refused.ID] = now
}

// decide takes a conflict that another member has reported. It returns the conflict
// as this agent decides it, and false when it does not concern this agent or is not
// new.
func (c *conflicts) decide(k Conflict) (Conflict, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	switch {
	case k.Name != c.name || c.lost != nil:
		return k, false
	case k.Refused.ID == c.self.ID:
		// Both became members, on two sides of a partition: the older stays.
		in := !c.joined.IsZero() && now.Sub(c.joined) >= c.after
		if in && !k.Holder.Since.Before(c.self.Since) {
			k.Holder, k.Refused = k.Refused, k.Holder
			break
		}
		c.lost = &k
		return k, true
	case k.Holder.ID != c.self.ID:
		return k, false // this agent before its restart
	}
	isNew := c.last == nil || c.last.Refused.ID != k.Refused.ID || now.Sub(c.at) >= conflictRepeat
	c.last, c.at = &k, now
	return k, isNew
}

// join notes that this agent has contact with another.
func (c *conflicts) join() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.joined.IsZero() {
		c.joined = time.Now()
	}
}

// refused returns the conflict that cost this agent its name, or nil.
func (c *conflicts) refused() *Conflict {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lost
}

// kept returns the latest conflict in which this agent kept its name, and when it
// was last reported; nil when there was none.
func (c *conflicts) kept() (*Conflict, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last, c.at
}

// notifyConflicts notifies the two agents of each conflict, the holder first: if that
// cannot be reached, the other may keep the name.
func (g *Gossip) notifyConflicts(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case k := <-g.conflicts.notify:
			b, err := encode(message{From: g.cfg.Self, ID: g.roster.self.ID, Conflict: &k})
			if err != nil {
				continue
			}
			if k.Holder.ID == g.roster.self.ID {
				g.handleConflict(k)
			} else if err := g.sendReliable(memberlist.Address{Name: k.Name, Addr: k.Holder.Addr}, b); err != nil {
				continue
			}
			if err := g.sendReliable(memberlist.Address{Name: k.Name, Addr: k.Refused.Addr}, b); err != nil {
				g.log.Debug("cannot notify an agent that its name is in use", "name", k.Name, "addr", k.Refused.Addr, "error", err)
			}
		}
	}
}

// handleConflict takes a conflict and, if it is new, logs it and calls OnConflict. It
// is called by memberlist's own goroutines and does not wait for OnConflict.
func (g *Gossip) handleConflict(k Conflict) {
	k, isNew := g.conflicts.decide(k)
	if !isNew {
		return
	}
	if k.Refused.ID == g.roster.self.ID {
		g.log.Error("another agent is already running with this agent's name, so this agent stays inactive", "name", k.Name, "holder", k.Holder.Addr, "since", k.Holder.Since)
	} else {
		g.log.Error("a second agent was started with this agent's name, and was refused", "name", k.Name, "second", k.Refused.Addr, "since", k.Refused.Since)
	}
	if g.cfg.OnConflict != nil {
		g.done.Go(func() { g.cfg.OnConflict(k) })
	}
}
