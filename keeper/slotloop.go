package keeper

import (
	"context"
	"fmt"
	"sync"
	"time"

	"healer/topology"
)

// slotLoop keeps the slot of one peer.
type slotLoop struct {
	k    *Keeper
	peer string

	mu     sync.Mutex
	status PeerStatus

	// problem and risk are what was last reported, so that each is reported only once. These fields and the following ones are
	// used only by the loop's own goroutine.
	problem string
	risk    string
	// at is the slot's LSN at the last check, or 0 if that check found something to do. moved is when the last advance began.
	at             topology.LSN
	checked, moved time.Time
	// waits is set if the slot is being held back although the peer's progress would allow an advance.
	waits bool
}

// recheckEvery is how often a slot is checked when it needs no advance. That can be rare, because the samples reveal a dropped
// slot sooner, and the peer is read before every advance anyway.
const recheckEvery = time.Minute

// skip reports whether a tick has nothing to do. That saves most queries of an idle mesh.
func (l *slotLoop) skip() bool {
	since := time.Since(l.checked)
	return l.at != 0 && !l.k.missing(l.peer) && (l.recent(l.at) && since < recheckEvery || l.waits && since < longTxnPoll)
}

// recent reports whether a slot at the given LSN is close enough to the end of the WAL to need no advance yet.
func (l *slotLoop) recent(at topology.LSN) bool {
	limits, flushed := l.k.limits, l.k.flushedNow()
	return at >= flushed || int64(flushed-at) < limits.MoveBytes && time.Since(l.moved) < l.k.moveAfter() //nolint:gosec // a distance
}

// tick reads the peer and the slots, decides, and acts. It reads the slots last, just before it acts, so it never acts on a
// state from before its previous action.
func (l *slotLoop) tick(ctx context.Context) error {
	if l.skip() {
		return nil
	}
	l.at, l.waits, l.checked = 0, false, time.Now()
	view, slots, err := l.read(ctx)
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the keeper stops, which may be why it failed
	}
	if err != nil {
		l.report(PeerStatus{Peer: l.peer, Phase: Hold, Why: err.Error()})
		l.logChange(err)
		return err
	}
	action := l.k.decide(view, slots)
	if kept, ok := find(slots, topology.SlotRecovery, l.peer); ok && action.Kind != Promote && l.recent(kept.Confirmed) {
		l.at, action.Kind = kept.Confirmed, Hold
	} else if action.Kind == Advance {
		action = l.shorten(action, kept)
	}
	l.report(l.statusOf(action, slots))
	l.watchRisk(slots)
	err = l.act(ctx, action, slots)
	if ctx.Err() != nil {
		return nil //nolint:nilerr // as above
	}
	if err == nil && !view.Reachable {
		err = fmt.Errorf("cannot read %s: %s", l.peer, view.Problem)
	}
	l.logChange(err)
	return err
}

// shorten limits an advance so that the slot keeps the WAL that another reader still needs, and does not stop
// inside a long transaction.
func (l *slotLoop) shorten(a Action, kept topology.Slot) Action {
	if l.k.needed != nil {
		a.To = l.k.needed(a.Slot, a.To)
	}
	a.To = nextStop(l.k.longTransactions(), kept.Confirmed, a.To)
	if a.To <= kept.Confirmed {
		a.Kind, l.at, l.waits, l.moved = Hold, kept.Confirmed, true, time.Now()
	}
	return a
}

// read returns an error only if this node cannot be read. An unreachable peer is reported in the view.
func (l *slotLoop) read(ctx context.Context) (PeerView, []topology.Slot, error) {
	view, err := within(ctx, l.k.limits.Read, func(ctx context.Context) (PeerView, error) {
		return l.k.store.PeerProgress(ctx, l.peer)
	})
	if err != nil {
		view = PeerView{Problem: err.Error()}
	}
	view.Name = l.peer
	slots, err := within(ctx, l.k.limits.Read, l.k.store.Slots)
	if err != nil {
		return view, nil, fmt.Errorf("cannot read pg_replication_slots: %w", err)
	}
	return view, slots, nil
}

func (l *slotLoop) act(ctx context.Context, a Action, slots []topology.Slot) error {
	limits, store := l.k.limits, l.k.store
	switch a.Kind {
	case Create:
		return bounded(ctx, limits.Create, "create the slot", func(ctx context.Context) error {
			return store.CreateSeed(ctx, l.peer)
		})
	case Promote:
		// A node counts as healthy once it has its recovery slots, so create the history slot first. If that fails, the error
		// is logged, and the recovery slot is promoted anyway.
		if _, kept := find(slots, topology.SlotHistory, ""); !kept && l.k.trail != nil {
			_ = l.k.trail.check(ctx)
		}
		if err := bounded(ctx, limits.Create, "activate the new slot", func(ctx context.Context) error {
			return store.Promote(ctx, l.peer)
		}); err != nil {
			return err
		}
		if l.k.trail != nil {
			_ = l.k.trail.check(ctx) // this turns the new slot into a failover slot
		}
		l.created(ctx, slots)
		return nil
	case Advance:
		l.moved = time.Now()
		err := bounded(ctx, limits.Advance, "advance the slot", func(ctx context.Context) error {
			return store.Advance(ctx, a.Slot, a.To)
		})
		if err != nil {
			l.moved = time.Time{} // so that the next tick tries again
		}
		return err
	}
	return nil
}

// created reports a recovery slot that was not there before.
func (l *slotLoop) created(ctx context.Context, before []topology.Slot) {
	if _, had := find(before, topology.SlotRecovery, l.peer); had {
		return
	}
	slot := topology.Slot{Kind: topology.SlotRecovery, To: l.peer}
	if seed, ok := find(before, topology.SlotSeed, l.peer); ok {
		slot.Confirmed, slot.Restart = seed.Confirmed, seed.Restart
	}
	if now, err := within(ctx, l.k.limits.Read, l.k.store.Slots); err == nil {
		if s, ok := find(now, topology.SlotRecovery, l.peer); ok {
			slot = s
		}
	}
	l.k.log.Info("recovery slot in place", "node", l.k.node, "peer", l.peer, "slot", slot.Name, "at", slot.Confirmed.String())
	l.k.onEvent(Event{Kind: Created, Peer: l.peer, Slot: slot})
}

// watchRisk reports a slot that retains too much WAL or is losing WAL that it needs. A warning about retained WAL is repeated
// only after the amount has dropped below half of the limit.
func (l *slotLoop) watchRisk(slots []topology.Slot) {
	var worst topology.Slot
	found := false
	for _, s := range slots {
		if s.To == l.peer && (s.Kind == topology.SlotRecovery || s.Kind == topology.SlotSeed) &&
			(!found || s.RetainedBytes > worst.RetainedBytes) {
			worst, found = s, true
		}
	}
	risk := ""
	switch warn := l.k.limits.WarnBytes; {
	case !found:
	case worst.WALStatus == walLost || worst.WALStatus == walUnreserved:
		risk = worst.WALStatus
	case worst.RetainedBytes >= warn || (l.risk != "" && worst.RetainedBytes >= warn/2):
		risk = "retained"
	}
	changed := risk != l.risk
	l.risk = risk
	if !changed {
		return
	}
	if risk == "" {
		l.k.log.Info("replication slot is no longer at risk", "node", l.k.node, "peer", l.peer)
		return
	}
	why := fmt.Sprintf("it retains %s of WAL", topology.SizeText(worst.RetainedBytes))
	if risk != "retained" {
		why += " and its wal_status is " + risk
	}
	l.k.log.Warn("replication slot is at risk: "+why, "node", l.k.node, "peer", l.peer, "slot", worst.Name)
	l.k.onEvent(Event{Kind: AtRisk, Peer: l.peer, Slot: worst, Why: why})
}

// logChange logs when the loop begins to fail and when it works again.
func (l *slotLoop) logChange(err error) {
	was := l.problem
	l.problem = ""
	if err != nil {
		l.problem = err.Error()
	}
	switch {
	case was == "" && err != nil:
		l.k.log.Warn("cannot maintain the recovery slot: "+l.problem, "node", l.k.node, "peer", l.peer)
	case was != "" && err == nil:
		l.k.log.Info("the recovery slot is maintained again", "node", l.k.node, "peer", l.peer)
	}
}
