package keeper

import (
	"slices"
	"time"

	"healer/topology"
)

// Window says how much recent WAL the history slot retains.
type Window struct {
	// Keep is how long WAL is retained. With 0 there is no history slot.
	Keep time.Duration
	// MaxBytes is the most WAL that the slot may retain. It takes precedence over Keep.
	MaxBytes int64
}

const (
	// segmentBytes is the usual size of a WAL segment. A shorter advance frees no disk space.
	segmentBytes = 16 << 20
	// maxAdvanceBytes limits a single advance, so that it finishes in time however far behind the slot is.
	maxAdvanceBytes = 256 << 20
	// minLimitBytes is the lowest retention limit, whatever max_slot_wal_keep_size is.
	minLimitBytes = 1 << 20
	// perWindow is how many milestones are recorded during Keep. maxMilestones is how many are remembered.
	perWindow     = 64
	maxMilestones = 1024
)

// limit returns how much WAL the slot may retain on that server: at most half of the amount that would invalidate it.
func (w Window) limit(t topology.Trail) topology.LSN {
	limit := w.MaxBytes
	if t.KeepBytes >= 0 {
		limit = min(limit, t.KeepBytes/2)
	}
	return topology.LSN(max(limit, minLimitBytes))
}

// step returns the shortest advance that is worth making.
func (w Window) step(t topology.Trail) topology.LSN { return min(segmentBytes, w.limit(t)/8) }

// minAdvance is like step, but allows any advance for a failover slot that has not moved for long. A standby synchronizes a slot
// only after the slot has passed the LSN at which the standby first saw it, and on an idle node that would never happen.
func (w Window) minAdvance(t topology.Trail) topology.LSN {
	if t.Limit != 0 && t.Now.At.Sub(t.Marked.At)/2 >= w.Keep {
		return 1
	}
	return w.step(t)
}

// windowState is what the keeper remembers for the history slot since the server was started.
type windowState struct {
	startedAt int64
	// healthySince is the last time that a node was lost, recovering or rejoining.
	healthySince time.Time
	// milestones are in WAL order.
	milestones []topology.Milestone
	// standbys has the progress of each peer's standbys.
	standbys map[string]standbyProgress
	longTxns []longTxn
}

// note records the node's state as just read. troubled says whether a node has been lost, recovering or rejoining since the
// previous call.
func (p *windowState) note(w Window, t topology.Trail, troubled bool) {
	if p.startedAt != t.StartedAt {
		*p = windowState{startedAt: t.StartedAt, healthySince: t.Now.At, standbys: map[string]standbyProgress{}}
	}
	if troubled {
		p.healthySince = t.Now.At
	}
	p.milestones = slices.DeleteFunc(p.milestones, func(m topology.Milestone) bool { return m.LSN < t.Marked.LSN })
	if n := len(p.milestones); n > 0 {
		last := p.milestones[n-1]
		if t.Now.LSN <= last.LSN || t.Now.LSN-last.LSN < w.step(t)/2 && t.Now.At.Sub(last.At) < w.Keep/perWindow {
			return
		}
	}
	p.milestones = append(p.milestones[max(0, len(p.milestones)+1-maxMilestones):], t.Now)
}

// expired returns the LSN before which the WAL is older than keep; 0 if all of it must be retained.
func (p *windowState) expired(keep time.Duration, now time.Time) (at topology.LSN) {
	if now.Sub(p.healthySince) < keep {
		return 0
	}
	for _, m := range p.milestones {
		if now.Sub(m.At) >= keep {
			at = m.LSN
		}
	}
	return at
}

// milestoneFor returns the earliest milestone that is valid for a slot at the given LSN.
func (p *windowState) milestoneFor(at topology.LSN, t topology.Trail) topology.Milestone {
	if t.Marked.LSN >= at {
		return t.Marked
	}
	if i := slices.IndexFunc(p.milestones, func(m topology.Milestone) bool { return m.LSN >= at }); i >= 0 {
		return p.milestones[i]
	}
	return t.Now
}

// historySlotAction says what to do about the history slot. The actions are taken in the order of the fields.
type historySlotAction struct {
	drop bool
	// mark is the milestone to record on the server (the history mark); zero to remove that record.
	mark   topology.Milestone
	create bool
	// to is where to move the slot; 0 leaves it.
	to topology.LSN
}

// historySlot returns the history slot, even if it has lost its WAL.
func historySlot(t topology.Trail) (topology.Slot, bool) {
	return topology.NodeState{Slots: t.Slots}.Slot(topology.SlotHistory, "", "")
}

// decide says what to do about the history slot, which need not retain the WAL before unwanted. The LSN in the mark is never
// before the slot's new LSN.
func (w Window) decide(p *windowState, t topology.Trail, unwanted topology.LSN) historySlotAction {
	_, exists := historySlot(t)
	slot, usable := find(t.Readable, topology.SlotHistory, "")
	switch {
	case w.Keep <= 0 || !t.Room || len(t.Readable) == 0 && t.Marked.LSN == 0:
		return historySlotAction{drop: exists}
	case !usable && t.Marked.LSN != 0:
		// A promoted or restored server has the mark but no slot. Create the slot without waiting for the recovery slots. The
		// mark stays valid, because it is used only for a slot that has not passed it.
		return historySlotAction{drop: exists, mark: t.Marked, create: true}
	case !usable:
		return historySlotAction{drop: exists, mark: t.Now, create: true}
	}
	excess := w.sizeLimitTarget(slot, t)
	to := min(max(unwanted, excess), slot.Confirmed+maxAdvanceBytes, t.Now.LSN)
	for _, s := range p.longTxns {
		if s.holds(to) && s.to != 0 && excess > s.from {
			to = s.to // a shorter advance would exceed the size limit
		} else if s.holds(to) {
			to = s.from
		}
	}
	if t.Limit != 0 {
		to = min(to, t.Limit)
	}
	if to < slot.Confirmed+w.minAdvance(t) {
		to = 0
	}
	return historySlotAction{mark: p.milestoneFor(max(to, slot.Confirmed), t), to: to}
}

// sizeLimitTarget returns where the slot must move to stay within the size limit; 0 if it may stay. When it retains 7/8 of the
// limit, it is advanced until it retains 3/4.
func (w Window) sizeLimitTarget(slot topology.Slot, t topology.Trail) topology.LSN {
	limit, holds := w.limit(t), slot.Confirmed
	// Count from restart_lsn only if another slot's is further ahead. Otherwise an open transaction holds back all slots, and
	// advancing this one would free nothing.
	if slices.ContainsFunc(t.Slots, func(s topology.Slot) bool { return s.Restart >= slot.Restart+w.step(t) }) {
		holds = slot.Restart
	}
	if holds+limit/8*7 >= t.Now.LSN {
		return 0
	}
	return max(t.Now.LSN-limit/4*3, slot.Confirmed+w.step(t))
}
