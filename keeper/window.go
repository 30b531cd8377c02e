package keeper

import (
	"slices"
	"time"

	"healer/topology"
)

// Window is how far the history slot trails the present.
type Window struct {
	// Keep is the time; with 0 there is no history slot.
	Keep time.Duration
	// MaxBytes is the WAL that it may hold back, which comes before Keep.
	MaxBytes int64
}

const (
	// segmentBytes is the usual size of a WAL file: a shorter move frees no disk space.
	segmentBytes = 16 << 20
	// strideBytes is the longest move, so that each ends in time however far the slot is behind.
	strideBytes = 256 << 20
	// leastBytes is the smallest limit, whatever the server keeps.
	leastBytes = 1 << 20
	// perWindow is how many milestones are noted during Keep, mostMilestones how many are remembered.
	perWindow      = 64
	mostMilestones = 1024
)

// limit is the WAL that the slot may hold back on that server: at most half of what would invalidate it.
func (w Window) limit(t topology.Trail) topology.LSN {
	limit := w.MaxBytes
	if t.KeepBytes >= 0 {
		limit = min(limit, t.KeepBytes/2)
	}
	return topology.LSN(max(limit, leastBytes))
}

// step is the shortest move that is worth making.
func (w Window) step(t topology.Trail) topology.LSN { return min(segmentBytes, w.limit(t)/8) }

// shortest is step, except for an old failover slot. A standby takes a slot over only when it has passed the
// position at which the standby first saw it, which on a quiet node would be never.
func (w Window) shortest(t topology.Trail) topology.LSN {
	if t.Limit != 0 && t.Now.At.Sub(t.Marked.At)/2 >= w.Keep {
		return 1
	}
	return w.step(t)
}

// past is what the keeper remembers of the present life of its server.
type past struct {
	startedAt int64
	// calm is since when no node has been in trouble.
	calm time.Time
	// milestones are in the order of the log.
	milestones []topology.Milestone
	// exchanges are by peer.
	exchanges map[string]exchange
	spans     []span
}

// note adds a reading; troubled says whether a node was in trouble since the last one.
func (p *past) note(w Window, t topology.Trail, troubled bool) {
	if p.startedAt != t.StartedAt {
		*p = past{startedAt: t.StartedAt, calm: t.Now.At, exchanges: map[string]exchange{}}
	}
	if troubled {
		p.calm = t.Now.At
	}
	p.milestones = slices.DeleteFunc(p.milestones, func(m topology.Milestone) bool { return m.LSN < t.Marked.LSN })
	if n := len(p.milestones); n > 0 {
		last := p.milestones[n-1]
		if t.Now.LSN <= last.LSN || t.Now.LSN-last.LSN < w.step(t)/2 && t.Now.At.Sub(last.At) < w.Keep/perWindow {
			return
		}
	}
	p.milestones = append(p.milestones[max(0, len(p.milestones)+1-mostMilestones):], t.Now)
}

// expired returns the position before which the log is no longer wanted; 0 if all of it is.
func (p *past) expired(keep time.Duration, now time.Time) (at topology.LSN) {
	if now.Sub(p.calm) < keep {
		return 0
	}
	for _, m := range p.milestones {
		if now.Sub(m.At) >= keep {
			at = m.LSN
		}
	}
	return at
}

// dating returns the earliest milestone that holds for a slot at that position.
func (p *past) dating(at topology.LSN, t topology.Trail) topology.Milestone {
	if t.Marked.LSN >= at {
		return t.Marked
	}
	if i := slices.IndexFunc(p.milestones, func(m topology.Milestone) bool { return m.LSN >= at }); i >= 0 {
		return p.milestones[i]
	}
	return t.Now
}

// trailAction is what to do about the history slot, in the order of the fields.
type trailAction struct {
	drop bool
	// mark is what the mark has to say; zero if there must be none.
	mark   topology.Milestone
	create bool
	// to is where to move the slot; 0 leaves it.
	to topology.LSN
}

// historySlot returns the history slot, even if it has lost its WAL.
func historySlot(t topology.Trail) (topology.Slot, bool) {
	return topology.NodeState{Slots: t.Slots}.Slot(topology.SlotHistory, "", "")
}

// decide decides about the history slot, which need not keep the log before unwanted. The mark never lies before
// where the slot is moved.
func (w Window) decide(p *past, t topology.Trail, unwanted topology.LSN) trailAction {
	_, exists := historySlot(t)
	slot, usable := find(t.Readable, topology.SlotHistory, "")
	switch {
	case w.Keep <= 0 || !t.Room || len(t.Readable) == 0 && t.Marked.LSN == 0:
		return trailAction{drop: exists}
	case !usable && t.Marked.LSN != 0:
		// A promoted or restored server has the mark without the slot, and must not wait for its recovery slots.
		// The mark stays true: it dates only a slot that has not passed it.
		return trailAction{drop: exists, mark: t.Marked, create: true}
	case !usable:
		return trailAction{drop: exists, mark: t.Now, create: true}
	}
	excess := w.excess(slot, t)
	to := min(max(unwanted, excess), slot.Confirmed+strideBytes, t.Now.LSN)
	for _, s := range p.spans {
		if s.holds(to) && s.to != 0 && excess > s.from {
			to = s.to // nothing less keeps the limit
		} else if s.holds(to) {
			to = s.from
		}
	}
	if t.Limit != 0 {
		to = min(to, t.Limit)
	}
	if to < slot.Confirmed+w.shortest(t) {
		to = 0
	}
	return trailAction{mark: p.dating(max(to, slot.Confirmed), t), to: to}
}

// excess returns where the limit of bytes wants the slot, 0 if it may stay. It is moved at seven eighths of the
// limit, to three quarters.
func (w Window) excess(slot topology.Slot, t topology.Trail) topology.LSN {
	limit, holds := w.limit(t), slot.Confirmed
	// An open transaction keeps the restart position of every slot back: to move this one would free nothing.
	if slices.ContainsFunc(t.Slots, func(s topology.Slot) bool { return s.Restart >= slot.Restart+w.step(t) }) {
		holds = slot.Restart
	}
	if holds+limit/8*7 >= t.Now.LSN {
		return 0
	}
	return max(t.Now.LSN-limit/4*3, slot.Confirmed+w.step(t))
}
