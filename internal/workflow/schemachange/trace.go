package schemachange

import (
	"maps"
	"slices"

	"healer/internal/data/keyset"
)

// A value is stale if a node wrote it under the old table definition and it has arrived in a column with the new meaning. It
// remains stale wherever it is replicated, even if another node updates the row without changing the value.

// label encodes a value as a string that also distinguishes NULL.
func label(value []byte) string {
	if value == nil {
		return "n"
	}
	return "v" + string(value)
}

// trace is the history of one row's value on the source since the schema change. Values are stored as labels.
type trace struct {
	key keyset.Key
	// insertedAfter is set if the row was inserted under the new table definition, so it never had an old value.
	insertedAfter bool
	// stale has the values with the old meaning, and writer is the node that sent the last of them. fresh has those with the new
	// meaning.
	stale, fresh map[string]bool
	writer       string
	// mayBeConvertedTwice is set if the row was written under the old table definition after a possibly fresh value, which
	// targets may then have converted again. suspect has the values that could have either meaning, and the stale values whose
	// correct value is unknown.
	mayBeConvertedTwice bool
	suspect             map[string]bool
	// copied is set if a repair wrote a suspect value. awaits is an absent node that sent one.
	copied bool
	awaits string
	// right maps stale values to their correct values, as far as those are known.
	right map[string][]byte
	// writers are all nodes that have written the row, and last is its latest value.
	writers map[string]bool
	last    string
}

// role is a node's state with respect to the schema change at the time of a write.
type role int

const (
	isSource role = iota
	hasOldShape
	hasFollowed
	// hasCast: the node has applied the change, but its row may still have had a mere cast of the old value.
	hasCast
	// isAbsent: the node is not part of this plan, so it is unknown whether it had applied the change.
	isAbsent
	// isCopied: a repair copied the node's write from some other node, which may or may not have converted it already.
	isCopied
)

// traces has the traces of one column, by row key.
type traces map[string]*trace

// of returns a row's trace, creating it if necessary.
func (all traces) of(key keyset.Key) *trace {
	if all[key.ID()] == nil {
		all[key.ID()] = &trace{
			key: key, stale: map[string]bool{}, fresh: map[string]bool{}, suspect: map[string]bool{}, right: map[string][]byte{}, writers: map[string]bool{},
		}
	}
	return all[key.ID()]
}

func (all traces) where(such func(*trace) bool) []*trace {
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(t *trace) bool { return !such(t) })
}

// inherit adds the write from which another node had a value, if that write has not reached the source. there is the row's trace on
// that node, or nil.
func (t *trace) inherit(there *trace, value string) {
	switch {
	case there == nil, t.stale[value], t.fresh[value], t.suspect[value]:
	case there.stale[value]:
		t.note(there.writer, hasOldShape, value)
	case there.suspect[value] && there.awaits != "":
		t.note(there.awaits, isAbsent, value)
	}
}

// note adds a write. Writes must be added in the order in which the source stored them.
func (t *trace) note(node string, as role, value string) {
	switch {
	case as == hasOldShape:
		t.mayBeConvertedTwice = t.mayBeConvertedTwice || len(t.fresh) > 0 || t.suspect[value]
		if !t.fresh[value] { // a fresh value was only echoed back
			t.stale[value], t.writer = true, node
		}
	case t.stale[value] && (as != isSource || !t.fresh[t.last]), t.fresh[value], t.suspect[value]: // a known value was written again
	case as == isAbsent:
		t.suspect[value], t.awaits = true, node
	case as == isCopied:
		t.suspect[value], t.copied = true, true
	case as == hasCast && !t.insertedAfter, (as == hasCast || as == hasFollowed) && (t.mayBeConvertedTwice || t.awaits != ""):
		t.suspect[value] = true
	default:
		delete(t.stale, value)
		t.fresh[value] = true
	}
	t.writers[node], t.last = true, value
}
