package keeper

import (
	"slices"
	"time"

	"healer/topology"
)

// A move reads the log from the slot's restart position, which stays at the beginning of a transaction until a move has passed
// its end. So every move that ends within a long transaction reads all of it again, and frees nothing. Slots wait near its
// beginning instead, and cross it in one move.

const (
	// longBytes is how much WAL is written while a transaction is open before it counts as long.
	longBytes = 32 << 20
	// longestWait is after how long slots follow an open one all the same, so that a reader finds them near the present.
	longestWait = 5 * time.Minute
	// spanLook is how often it is checked whether it has ended, and mostSpans how many are remembered.
	spanLook, mostSpans = 2 * time.Second, 16
)

// span is a part of the log in which a long transaction was open.
type span struct {
	// from is some way into it. A slot that was moved there lets go of the whole transaction at a move to to, which is 0 while
	// that position is not known.
	from, to topology.LSN
	opened   time.Time
	ended    bool
}

// spans are the long transactions in one life of a server, in the order of the log.
type spans struct {
	startedAt int64
	// oldest is the oldest open transaction, and seen where the log ended when it was first seen.
	oldest uint32
	seen   topology.LSN
	all    []span
}

// note takes a reading. If a long transaction has just ended, the caller logs a standby snapshot: a restart position can only be at one.
func (s *spans) note(t topology.Trail, now time.Time) (ended bool) {
	if s.startedAt != t.StartedAt {
		*s = spans{startedAt: t.StartedAt}
	}
	same, last := t.Oldest != 0 && t.Oldest == s.oldest, len(s.all)-1
	if !same {
		s.oldest, s.seen = t.Oldest, t.Now.LSN
	}
	switch {
	case !s.unfinished():
		if same && t.Now.LSN >= s.seen+longBytes {
			s.all = append(s.all[max(0, last+2-mostSpans):], span{from: t.Now.LSN, opened: now})
		}
	case s.all[last].ended:
		s.all[last].to = t.Now.LSN
	case !same:
		s.all[last].ended = true
		return true
	case now.Sub(s.all[last].opened) >= longestWait:
		s.all, s.seen = s.all[:last], t.Now.LSN
	}
	return false
}

// unfinished reports whether the end of the last span is not known yet.
func (s *spans) unfinished() bool { return len(s.all) > 0 && s.all[len(s.all)-1].to == 0 }

// current returns the spans, without one whose end is overdue because the server cannot be read.
func (s *spans) current(now time.Time) []span {
	return slices.DeleteFunc(slices.Clone(s.all), func(one span) bool { return one.to == 0 && now.Sub(one.opened) > 2*longestWait })
}

// holds reports whether a move to that position would end within the span.
func (s span) holds(at topology.LSN) bool { return at > s.from && (s.to == 0 || at < s.to) }

// nextStop returns how far to move a slot that may go from one position to another.
func nextStop(all []span, at, to topology.LSN) topology.LSN {
	for _, s := range all {
		switch {
		case at < s.from && s.from < to:
			return s.from
		case s.holds(to):
			return at
		}
	}
	return to
}
