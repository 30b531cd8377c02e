package schemachange

import (
	"maps"
	"slices"

	"healer/internal/data/keyset"
)

// A value is stale if a node has written it in the old shape, and it has reached a column with the new meaning. It stays so
// wherever it is, and whoever writes the row again without changing it.

// label is a value as a text that is never NULL.
func label(value []byte) string {
	if value == nil {
		return "n"
	}
	return "v" + string(value)
}

// trace is what has happened to one row's value on the source since the change. Values are labels.
type trace struct {
	key keyset.Key
	// born is set if the row was inserted in the new shape, so that it has never had an old value.
	born bool
	// stale has the values of the old meaning, of which writer has sent the last. fresh has those of the new one.
	stale, fresh map[string]bool
	writer       string
	// entangled is set if the row was written in the old shape after a value that may be fresh, which followers may then have
	// converted once more. suspect has the values that may have either meaning, and the stale ones without a right one.
	entangled bool
	suspect   map[string]bool
	// copied is set if a repair has brought a suspect value. awaits is an absent node that has sent one.
	copied bool
	awaits string
	// right has what the wrong values are to become, as far as that is known.
	right map[string][]byte
	// writers have all written the row, and last is the latest value.
	writers map[string]bool
	last    string
}

// role is that of a node at the time of a write.
type role int

const (
	isSource role = iota
	hasOldShape
	hasFollowed
	// hasCast: the node has followed, but its row may have had only a cast of the old value yet.
	hasCast
	// isAbsent: the node takes no part, so nothing shows whether it had followed.
	isAbsent
	// isCopied: a repair has copied the node's write from any other, before or after that had converted it.
	isCopied
)

// traces has those of a column, by key.
type traces map[string]*trace

// of returns that of a row, which it adds if there is none.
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

// note adds a write, in the order in which the source has stored them.
func (t *trace) note(node string, as role, value string) {
	switch {
	case as == hasOldShape:
		if t.entangled = t.entangled || len(t.fresh) > 0 || t.suspect[value]; !t.fresh[value] { // else it has only sent back what it had got
			t.stale[value], t.writer = true, node
		}
	case t.stale[value] && (as != isSource || !t.fresh[t.last]), t.fresh[value], t.suspect[value]: // it is passed on
	case as == isAbsent:
		t.suspect[value], t.awaits = true, node
	case as == isCopied:
		t.suspect[value], t.copied = true, true
	case as == hasCast && !t.born, (as == hasCast || as == hasFollowed) && (t.entangled || t.awaits != ""):
		t.suspect[value] = true
	default:
		delete(t.stale, value)
		t.fresh[value] = true
	}
	t.writers[node], t.last = true, value
}
