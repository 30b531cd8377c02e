package keeper

import (
	"context"
	"fmt"
	"time"

	"healer/topology"
)

// exchange follows how much of what this node and a peer have sent each other is on all standbys of that peer.
// The rest must stay in the history, because a promoted standby would lack it.
type exchange struct {
	// safe is the position in this node's log before which the standbys have everything.
	safe topology.LSN
	// next becomes safe once they have flushed the peer's log up to awaited; that is 0 if nothing is awaited.
	next, awaited topology.LSN
}

// note adds a reading of the peer, before which it had confirmed this node's log up to confirmed.
func (e *exchange) note(confirmed topology.LSN, s topology.Standbys) {
	if e.awaited != 0 && s.Flushed >= e.awaited {
		e.safe, e.awaited = e.next, 0
	}
	switch {
	case s.Flushed >= s.End:
		e.safe, e.awaited = confirmed, 0
	case e.awaited == 0 || s.End < e.awaited: // or the peer's log has gone back
		e.next, e.awaited = confirmed, s.End
	}
}

// onStandbys returns the position, at most wanted, before which no standby of any peer needs this node's log.
func (l *trailLoop) onStandbys(ctx context.Context, t topology.Trail, wanted topology.LSN) topology.LSN {
	ctx, cancel := context.WithTimeout(ctx, l.k.limits.Read)
	defer cancel()
	free := wanted
	for _, loop := range l.k.loops {
		e := l.past.exchanges[loop.peer]
		if e.safe >= wanted {
			continue
		}
		// A peer that does not answer may be failing over: what was known of it stands.
		if s, err := l.store.Standbys(ctx, loop.peer); err == nil {
			if s.Flushed == 0 {
				continue
			}
			confirmed := t.Now.LSN
			if feed, ok := find(t.Slots, topology.SlotMesh, loop.peer); ok {
				confirmed = feed.Confirmed
			}
			e.note(confirmed, s)
			l.past.exchanges[loop.peer] = e
		}
		free = min(free, e.safe)
	}
	return free
}

// hurryFor is how long recovery slots follow the log closely after they have become failover slots.
const hurryFor = 10 * time.Second

// share makes the slots failover slots. A standby takes over a slot only once that has passed a snapshot of
// running transactions which is as new as the standby's own state, so one is logged, and the slots hurry there.
func (l *trailLoop) share(ctx context.Context, slots []string) error {
	if len(slots) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, l.k.limits.Read)
	defer cancel()
	for _, slot := range slots {
		if err := l.store.SetFailover(ctx, slot); err != nil {
			return fmt.Errorf("make %s a failover slot: %w", slot, err)
		}
	}
	l.k.log.Info("standbys may now synchronize the slots", "node", l.k.node, "slots", slots)
	l.k.mu.Lock()
	l.k.shared, l.k.quiet = time.Now(), 0
	l.k.mu.Unlock()
	return l.k.store.StandbySnapshot(ctx)
}

// moveAfter is how long a recovery slot may stay a little behind.
func (k *Keeper) moveAfter() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.shared) < hurryFor {
		return 0
	}
	return k.limits.MoveAfter
}
