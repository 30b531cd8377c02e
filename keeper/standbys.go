package keeper

import (
	"context"
	"fmt"
	"time"

	"healer/topology"
)

// standbyProgress tracks how much of the replication between this node and a peer has reached all physical standbys of that
// peer. The history slot must retain the rest, because a promoted standby would lack it.
type standbyProgress struct {
	// safe is the LSN in this node's WAL before which the peer's standbys have everything.
	safe topology.LSN
	// next becomes the new safe once the standbys have flushed the peer's WAL up to awaited. awaited is 0 if
	// nothing is pending.
	next, awaited topology.LSN
}

// note records the state of the peer's standbys, as just read. confirmed is how far the peer had confirmed this node's WAL before
// they were read.
func (e *standbyProgress) note(confirmed topology.LSN, s topology.Standbys) {
	if e.awaited != 0 && s.Flushed >= e.awaited {
		e.safe, e.awaited = e.next, 0
	}
	switch {
	case s.Flushed >= s.End:
		e.safe, e.awaited = confirmed, 0
	case e.awaited == 0 || s.End < e.awaited: // the second case: the peer was rewound
		e.next, e.awaited = confirmed, s.End
	}
}

// onStandbys returns the LSN, at most wanted, before which no standby of any peer needs this node's WAL.
func (l *historySlotLoop) onStandbys(ctx context.Context, t topology.Trail, wanted topology.LSN) topology.LSN {
	ctx, cancel := context.WithTimeout(ctx, l.k.limits.Read)
	defer cancel()
	free := wanted
	for _, loop := range l.k.loops {
		e := l.windowState.standbys[loop.peer]
		if e.safe >= wanted {
			continue
		}
		// A peer that does not answer may be failing over, so keep its last known LSN.
		if s, err := l.store.Standbys(ctx, loop.peer); err == nil {
			if s.Flushed == 0 {
				continue
			}
			confirmed := t.Now.LSN
			if feed, ok := find(t.Slots, topology.SlotMesh, loop.peer); ok {
				confirmed = feed.Confirmed
			}
			e.note(confirmed, s)
			l.windowState.standbys[loop.peer] = e
		}
		free = min(free, e.safe)
	}
	return free
}

// closeFollowFor is how long recovery slots are advanced without delay after they have become failover slots.
const closeFollowFor = 10 * time.Second

// makeFailoverSlots turns the slots into failover slots. A standby synchronizes a slot only after the slot has passed a
// snapshot of running transactions that is at least as new as the standby's own state. So a snapshot is logged, and the slots
// are advanced promptly for a while.
func (l *historySlotLoop) makeFailoverSlots(ctx context.Context, slots []string) error {
	if len(slots) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, l.k.limits.Read)
	defer cancel()
	for _, slot := range slots {
		if err := l.store.SetFailover(ctx, slot); err != nil {
			return fmt.Errorf("cannot set failover = true on replication slot %s, so standbys do not synchronize it yet (the agent tries again): %w", slot, err)
		}
	}
	l.k.log.Info("standbys may now synchronize the slots", "node", l.k.node, "slots", slots)
	l.k.mu.Lock()
	l.k.shared, l.k.quiet = time.Now(), 0
	l.k.mu.Unlock()
	return l.k.store.StandbySnapshot(ctx)
}

// moveAfter returns how long to put off the advance of a recovery slot that is only slightly behind.
func (k *Keeper) moveAfter() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.shared) < closeFollowFor {
		return 0
	}
	return k.limits.MoveAfter
}
