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
	// Trail reads the keeping node.
	Trail(ctx context.Context) (topology.Trail, error)
	// Troubled reports whether a node is lost, or its recovery or return unfinished. It asks no server.
	Troubled() bool
	// CreateHistory makes the slot; DropHistory drops it.
	CreateHistory(ctx context.Context) error
	DropHistory(ctx context.Context, slot string) error
	// MarkHistory replaces the mark; a zero milestone removes it.
	MarkHistory(ctx context.Context, m topology.Milestone) error
	// SetFailover makes one of Trail.Unshared a failover slot.
	SetFailover(ctx context.Context, slot string) error
	// Standbys reads how far the standbys of a peer are.
	Standbys(ctx context.Context, peer string) (topology.Standbys, error)
}

// trailLoop keeps the history slot, and lets standbys synchronize it and the recovery slots.
type trailLoop struct {
	k      *Keeper
	store  TrailStore
	window Window

	// mu is held during a check, which a slotLoop may ask for too.
	mu       sync.Mutex
	past     past
	troubled bool
	problem  string
	// last is the last reading, checked its time: zero if it left something to do.
	last    topology.Trail
	checked time.Time
}

func (l *trailLoop) tick(ctx context.Context) error {
	if !l.due() {
		return nil
	}
	return l.check(ctx)
}

// due reports whether a check may find something to do. It goes by the samples, so an idle node is asked once a
// minute.
func (l *trailLoop) due() bool {
	l.k.mu.Lock()
	flushed, slots, unsampled, long := l.k.flushed, l.k.slots, l.k.problem != "", l.k.spans.unfinished()
	l.k.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.troubled = l.troubled || l.store.Troubled()
	since := time.Since(l.checked)
	if unsampled {
		return since >= l.k.limits.Backoff
	}
	same := slices.EqualFunc(slots, l.last.Slots, func(a, b topology.Slot) bool { return a.Name == b.Name && a.WALStatus == b.WALStatus })
	if !same || since >= recheckEvery || long && since >= spanLook {
		return true
	}
	slot, kept := find(l.last.Readable, topology.SlotHistory, "")
	step := l.window.step(l.last)
	ages := flushed > l.last.Now.LSN || flushed >= slot.Confirmed+step
	return kept && (flushed >= l.last.Now.LSN+step/2 || ages && since >= l.window.Keep/perWindow)
}

// check reads the node, decides, and acts.
func (l *trailLoop) check(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.checked = time.Time{}
	t, err := within(ctx, l.k.limits.Read, l.store.Trail)
	if err == nil {
		l.past.note(l.window, t, l.troubled || l.store.Troubled())
		l.k.noteSpans(ctx, t)
		l.last, l.troubled, l.past.spans = t, false, l.k.longTransactions()
		if a := l.window.decide(&l.past, t, l.unwanted(ctx, t)); a == (trailAction{mark: t.Marked}) && len(t.Unshared) == 0 {
			l.checked = time.Now()
		} else {
			err = errors.Join(l.share(ctx, t.Unshared), l.act(ctx, a, t))
		}
	}
	if ctx.Err() == nil {
		l.logChange(t, err)
	}
	return err
}

// unwanted returns the position before which the log is too old and on the standbys of all peers; 0 if that is not
// worth a move.
func (l *trailLoop) unwanted(ctx context.Context, t topology.Trail) topology.LSN {
	slot, kept := find(t.Readable, topology.SlotHistory, "")
	if expired := l.past.expired(l.window.Keep, t.Now.At); kept && expired >= slot.Confirmed+l.window.shortest(t) {
		return l.onStandbys(ctx, t, expired)
	}
	return 0
}

func (l *trailLoop) act(ctx context.Context, a trailAction, t topology.Trail) error {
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
			return fmt.Errorf("replace the mark: %w", err)
		}
	}
	if a.create {
		if err := l.store.CreateHistory(ctx); err != nil {
			return fmt.Errorf("make the slot: %w", err)
		}
		l.k.log.Info("history slot in place", "node", l.k.node)
	}
	if a.to == 0 {
		return nil
	}
	// A move takes restart_lsn only to about where the slot was before, so it is the second that frees the WAL.
	stops := []topology.LSN{a.to - 1, a.to}
	if first := nextStop(l.past.spans, slot.Confirmed, a.to-1); first > slot.Confirmed && first < a.to-1 {
		stops = slices.Insert(stops, 0, first)
	}
	for _, to := range stops {
		if err := l.k.store.Advance(ctx, slot.Name, to); err != nil {
			return fmt.Errorf("move the slot: %w", err)
		}
	}
	return nil
}

// logChange logs when the slot ceases to be kept, and when it is kept again.
func (l *trailLoop) logChange(t topology.Trail, err error) {
	was := l.problem
	l.problem = ""
	switch {
	case l.window.Keep <= 0:
	case err != nil:
		l.problem = err.Error()
	case !t.Room:
		l.problem = "max_replication_slots leaves no room for it: see healer doctor"
	}
	switch {
	case was == "" && l.problem != "":
		l.k.log.Warn("history slot is not kept: "+l.problem, "node", l.k.node)
	case was != "" && l.problem == "":
		l.k.log.Info("history slot is kept again", "node", l.k.node)
	}
}
