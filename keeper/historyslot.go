package keeper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"healer/topology"
)

// TrailStore is what the keeper needs, beside Store, to keep the history slot.
type TrailStore interface {
	// Trail reads this node's slots and current LSN.
	Trail(ctx context.Context) (topology.Trail, error)
	// Troubled reports whether any node is lost, or has an unfinished recovery or rejoin. It does not query a server.
	Troubled() bool
	// CreateHistory makes the slot; DropHistory drops it.
	CreateHistory(ctx context.Context) error
	DropHistory(ctx context.Context, slot string) error
	// MarkHistory replaces the milestone that is recorded on the server; a zero milestone removes it.
	MarkHistory(ctx context.Context, m topology.Milestone) error
	// SetFailover turns a slot from Trail.Unshared into a failover slot.
	SetFailover(ctx context.Context, slot string) error
	// Standbys reads the progress of a peer's physical standbys.
	Standbys(ctx context.Context, peer string) (topology.Standbys, error)
}

// historySlotLoop maintains the history slot. It also makes the history and recovery slots failover slots, so
// that standbys can synchronize them.
type historySlotLoop struct {
	k      *Keeper
	store  TrailStore
	window Window

	// mu is held during a check, because a slotLoop may also run one.
	mu          sync.Mutex
	windowState windowState
	troubled    bool
	problem     string
	// last is what the last check read. checked is its time, or zero if that check had something to do.
	last    topology.Trail
	checked time.Time
}

func (l *historySlotLoop) tick(ctx context.Context) error {
	if !l.due() {
		return nil
	}
	return l.check(ctx)
}

// due reports whether a check might find something to do. It decides from the keeper's samples, so an idle node
// is queried only once a minute.
func (l *historySlotLoop) due() bool {
	l.k.mu.Lock()
	flushed, slots, unsampled, long := l.k.flushed, l.k.slots, l.k.problem != "", l.k.longTxns.unfinished()
	l.k.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.troubled = l.troubled || l.store.Troubled()
	since := time.Since(l.checked)
	if unsampled {
		return since >= l.k.limits.Backoff
	}
	same := slices.EqualFunc(slots, l.last.Slots, func(a, b topology.Slot) bool { return a.Name == b.Name && a.WALStatus == b.WALStatus })
	if !same || since >= recheckEvery || long && since >= longTxnPoll {
		return true
	}
	slot, kept := find(l.last.Readable, topology.SlotHistory, "")
	step := l.window.step(l.last)
	ages := flushed > l.last.Now.LSN || flushed >= slot.Confirmed+step
	return kept && (flushed >= l.last.Now.LSN+step/2 || ages && since >= l.window.Keep/perWindow)
}

// check reads the node, decides, and acts.
func (l *historySlotLoop) check(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.checked = time.Time{}
	t, err := within(ctx, l.k.limits.Read, l.store.Trail)
	if err == nil {
		l.windowState.note(l.window, t, l.troubled || l.store.Troubled())
		l.k.trackLongTxns(ctx, t)
		l.last, l.troubled, l.windowState.longTxns = t, false, l.k.longTransactions()
		if a := l.window.decide(&l.windowState, t, l.discardableBefore(ctx, t)); a == (historySlotAction{mark: t.Marked}) && len(t.Unshared) == 0 {
			l.checked = time.Now()
		} else {
			err = errors.Join(l.makeFailoverSlots(ctx, t.Unshared), l.act(ctx, a, t))
		}
	}
	if ctx.Err() == nil {
		l.logChange(t, err)
	}
	return err
}

// discardableBefore returns the LSN before which the WAL has expired and is not needed by any peer's standbys. It returns 0 if
// that LSN is too close to be worth an advance.
func (l *historySlotLoop) discardableBefore(ctx context.Context, t topology.Trail) topology.LSN {
	slot, kept := find(t.Readable, topology.SlotHistory, "")
	if expired := l.windowState.expired(l.window.Keep, t.Now.At); kept && expired >= slot.Confirmed+l.window.minAdvance(t) {
		return l.onStandbys(ctx, t, expired)
	}
	return 0
}

func (l *historySlotLoop) act(ctx context.Context, a historySlotAction, t topology.Trail) error {
	ctx, cancel := context.WithTimeout(ctx, l.k.limits.Advance)
	defer cancel()
	slot, _ := historySlot(t)
	if a.drop {
		if err := l.store.DropHistory(ctx, slot.Name); err != nil {
			return fmt.Errorf("drop the slot: %w", err)
		}
		l.k.log.Info("history slot dropped", "node", l.k.node, "slot", slot.Name, "wal_status", slot.WALStatus)
	}
	if a.mark != t.Marked {
		if err := l.store.MarkHistory(ctx, a.mark); err != nil {
			return fmt.Errorf("cannot record the replication slot's starting LSN on the server (the agent tries again): %w", err)
		}
	}
	if a.create {
		if err := l.store.CreateHistory(ctx); err != nil {
			return fmt.Errorf("create the slot: %w", err)
		}
		l.k.log.Info("history slot in place", "node", l.k.node)
	}
	if a.to == 0 {
		return nil
	}
	// An advance moves restart_lsn only to about the slot's previous confirmed_flush_lsn, so a second advance is needed to free
	// the WAL.
	stops := []topology.LSN{a.to - 1, a.to}
	if first := nextStop(l.windowState.longTxns, slot.Confirmed, a.to-1); first > slot.Confirmed && first < a.to-1 {
		stops = slices.Insert(stops, 0, first)
	}
	for _, to := range stops {
		if err := l.k.store.Advance(ctx, slot.Name, to); err != nil {
			return fmt.Errorf("advance the slot: %w", err)
		}
	}
	return nil
}

// logChange logs when maintaining the slot starts to fail, and when it works again.
func (l *historySlotLoop) logChange(t topology.Trail, err error) {
	was := l.problem
	l.problem = ""
	switch {
	case l.window.Keep <= 0:
	case err != nil:
		l.problem = err.Error()
	case !t.Room:
		l.problem = "no replication slot is free: raise max_replication_slots (see healer doctor)"
	}
	switch {
	case was == "" && l.problem != "":
		l.k.log.Warn("cannot maintain the history slot, which retains recent WAL for resolving conflicts: "+l.problem, "node", l.k.node)
	case was != "" && l.problem == "":
		l.k.log.Info("the history slot is maintained again", "node", l.k.node)
	}
}
