package roles

import (
	"cmp"
	"maps"
	"slices"
)

// rememberedTerms limits a reading's size. A node that has been away for more terms is simply overwritten.
const rememberedTerms = 100

// position names a state of a primary. Serial grows with each change within its Term.
type position struct {
	Term   uint64 `json:"term"`
	Serial uint64 `json:"serial"`
}

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.Term, o.Term), cmp.Compare(p.Serial, o.Serial))
}

// reading says which state of a primary a node has taken.
type reading struct {
	position
	Primary string `json:"primary"`
	// Inherited is the latest state of an earlier term that this one includes, and Earlier has those of the terms
	// before that, oldest first. A later term alone proves nothing, because its primary may have missed changes.
	Inherited position   `json:"inherited"`
	Earlier   []position `json:"earlier,omitempty"`
	// IDs has, by OID, the id that each of the node's roles last had on a primary.
	IDs map[string]string `json:"ids"`
}

func (r reading) equal(o reading) bool {
	return slices.Equal(r.history(), o.history()) && maps.Equal(r.IDs, o.IDs)
}

func (r reading) history() []position {
	return append(slices.Clone(r.Earlier), r.Inherited, r.position)
}

// inheriting returns r as the continuation of a reading of an earlier term.
func (r reading) inheriting(from reading) reading {
	earlier := append(slices.Clone(from.Earlier), from.Inherited)
	r.Earlier = earlier[max(0, len(earlier)-rememberedTerms):]
	r.Inherited = from.position
	return r
}

// exceeds reports whether the node has a state that the primary's does not include. The last changes of a lost
// primary, which only it has, do not count: they are given up like its unsent commits, because they could come back
// long after they were last wanted.
func (r reading) exceeds(primary reading, node string) bool {
	history := primary.history()
	if r.Term < history[0].Term {
		return false
	}
	return !slices.ContainsFunc(history, func(p position) bool {
		return p.Term == r.Term && (p.Serial >= r.Serial || r.Primary == node)
	})
}
