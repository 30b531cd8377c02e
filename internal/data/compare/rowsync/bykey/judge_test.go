package bykey

import (
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
)

type separation struct {
	conflict.Ledger
	separate bool
}

func (s separation) Separate() bool { return s.separate }

// A row of a fork is judged by its first reading only if no change of it can be on its way.
func TestRowsThatNeedNoProof(t *testing.T) {
	t.Parallel()
	at := func(micros int64) conflict.Version {
		return conflict.Version{Present: true, Digest: "a", Stamp: keyset.Stamp{At: micros, Author: "n2"}}
	}
	gone := conflict.Version{}
	for name, c := range map[string]struct {
		versions        []conflict.Version
		separate, keyed bool
		waits           bool
	}{
		"the node lacks it":           {[]conflict.Version{gone, at(1), at(1)}, true, true, false},
		"the survivors lack it":       {[]conflict.Version{at(1), gone, gone}, true, true, false},
		"one survivor lacks it":       {[]conflict.Version{gone, at(1), gone}, true, true, true},
		"one has written it again":    {[]conflict.Version{gone, at(2), at(1)}, true, true, true},
		"the sides read on":           {[]conflict.Version{gone, at(1), at(1)}, false, true, true},
		"copies of it may be counted": {[]conflict.Version{gone, at(1), at(1)}, true, false, true},
	} {
		table := &Compared{Names: []string{"n1", "n2", "n3"}, Whole: !c.keyed, fork: &conflict.Fork{Node: "n1", Ledger: separation{separate: c.separate}}}
		s := &Suspect{Table: table, Versions: c.versions, barriers: 1}
		if again, waits := len(toReadAgain([]*Suspect{s})) == 1, s.barriersNeeded() > 1; again != c.waits || waits != c.waits {
			t.Errorf("%s: read again %v, needs another barrier %v; want %v", name, again, waits, c.waits)
		}
	}
}
