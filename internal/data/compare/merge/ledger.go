package merge

import (
	"math"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/postgres/engine"
)

// never is later than all commit timestamps, which are microseconds since 1970 here.
const never = math.MaxInt64

// times holds the sorted commit timestamps of the transactions that one side has from one origin. It is complete from floor on.
type times struct {
	at    []int64
	floor int64
}

func (t times) has(at int64) bool {
	_, found := slices.BinarySearch(t.at, at)
	return found
}

// after returns the commit timestamps that are later than at.
func (t times) after(at int64) []int64 {
	i, _ := slices.BinarySearch(t.at, at+1)
	return t.at[i:]
}

// add adds the wanted commits from a node's list, for the given origin.
func (t *times) add(node, author string, list []engine.Commit, wanted func(engine.Commit) bool) {
	for _, c := range list {
		if wanted(c) {
			t.at = append(t.at, c.At)
		}
		// A transaction is applied after it was committed, and after the earlier ones from its origin.
		if !c.Repair && (c.Author == author || c.Author == node) {
			t.floor = min(t.floor, c.At)
		}
	}
	slices.Sort(t.at)
	t.at = slices.Compact(t.at)
}

// ledger tells from the servers' commit timestamps which transactions the returned node has, and which the survivors have. It
// implements conflict.Ledger.
type ledger struct {
	node string
	// received holds, by origin, what the returned node has committed or applied. sent holds what the other nodes have from it.
	received map[string]times
	sent     times
	// equal is when the node last had the same rows as all others, and read is when the timestamps were read. lacks and wrote
	// are conflict.Fork's Lacks and Wrote. 0 means unknown.
	equal, read, lacks, wrote int64
	// separate is set while neither side replicates from the other.
	separate bool
}

// Separate implements conflict.Separation.
func (l *ledger) Separate() bool { return l.separate }

// Had implements conflict.Ledger.
func (l *ledger) Had(side conflict.Side, author string, when time.Time) (had, known bool) {
	at, have, complete := when.UnixMicro(), l.received[author], l.lacks
	if side == conflict.Survivors {
		have, complete = l.sent, l.wrote
	}
	switch {
	case when.IsZero():
		return false, false
	case at < l.equal, have.has(at):
		return true, true
	case side == conflict.Survivors && author != l.node && author != "":
		return true, true
	case side == conflict.Returned && author == l.node && at >= l.read:
		return true, true
	case at >= have.floor:
		return false, true
	default:
		return at < complete, at < complete
	}
}

// Idle implements conflict.Ledger.
func (l *ledger) Idle(from, to time.Time) bool {
	own := l.received[l.node]
	later := own.after(from.UnixMicro() - 1)
	return own.floor <= from.UnixMicro() && to.UnixMicro() <= l.read && (len(later) == 0 || later[0] > to.UnixMicro())
}

// Delivered implements conflict.Delivery.
func (l *ledger) Delivered() time.Time {
	if len(l.sent.at) == 0 {
		return time.Time{}
	}
	return moment(l.sent.at[len(l.sent.at)-1])
}

// apart reports whether a transaction that one side has may be unknown to the other.
func (l *ledger) apart(side conflict.Side, author string, at time.Time) bool {
	had, _ := l.Had(side.Other(), author, at)
	return !had
}

func moment(micros int64) time.Time {
	if micros == 0 {
		return time.Time{}
	}
	return time.UnixMicro(micros).UTC()
}
