package keeper

import (
	"slices"
	"time"

	"healer/topology"
)

// Advancing a slot decodes the WAL from its restart_lsn, which stays at the start of an open transaction until the slot has
// passed that transaction's end. So every advance that stops inside a long transaction decodes all of it again, and frees no
// WAL. To avoid that, slots wait near the start of a long transaction, and then cross it in a single advance.

const (
	// longBytes is how much WAL must be written while a transaction is open for it to count as long.
	longBytes = 32 << 20
	// longestWait is how long slots wait for an open transaction. Then they advance anyway, so that readers
	// need not start far back.
	longestWait = 5 * time.Minute
	// longTxnPoll is how often the end of a long transaction is checked for. maxLongTxns is how many are remembered.
	longTxnPoll, maxLongTxns = 2 * time.Second, 16
)

// longTxn is a range of WAL during which a long transaction was open.
type longTxn struct {
	// from is an LSN shortly after the transaction's start. Advancing a slot from there to the LSN in the field to releases the
	// transaction's WAL. to is 0 while it is unknown.
	from, to topology.LSN
	opened   time.Time
	ended    bool
}

// longTxns are the long transactions since the server was started, in WAL order.
type longTxns struct {
	startedAt int64
	// oldest is the oldest open transaction, and seen the end of the WAL when it was first seen.
	oldest uint32
	seen   topology.LSN
	all    []longTxn
}

// note updates the list from the node's state as just read. It returns true if a long transaction has just ended. The caller
// should then log a standby snapshot, because restart_lsn can only move to such a record.
func (s *longTxns) note(t topology.Trail, now time.Time) (ended bool) {
	if s.startedAt != t.StartedAt {
		*s = longTxns{startedAt: t.StartedAt}
	}
	same, last := t.Oldest != 0 && t.Oldest == s.oldest, len(s.all)-1
	if !same {
		s.oldest, s.seen = t.Oldest, t.Now.LSN
	}
	switch {
	case !s.unfinished():
		if same && t.Now.LSN >= s.seen+longBytes {
			s.all = append(s.all[max(0, last+2-maxLongTxns):], longTxn{from: t.Now.LSN, opened: now})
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

// unfinished reports whether the end of the last long transaction is still unknown.
func (s *longTxns) unfinished() bool { return len(s.all) > 0 && s.all[len(s.all)-1].to == 0 }

// current returns the long transactions. It omits one that has been open for far too long, which happens when
// the server cannot be read.
func (s *longTxns) current(now time.Time) []longTxn {
	return slices.DeleteFunc(slices.Clone(s.all), func(one longTxn) bool { return one.to == 0 && now.Sub(one.opened) > 2*longestWait })
}

// holds reports whether an advance to the given LSN would stop inside the transaction.
func (s longTxn) holds(at topology.LSN) bool { return at > s.from && (s.to == 0 || at < s.to) }

// nextStop shortens an advance over the range (at, to] so that the slot does not stop inside a long transaction.
func nextStop(all []longTxn, at, to topology.LSN) topology.LSN {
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
