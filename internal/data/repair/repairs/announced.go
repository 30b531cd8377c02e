package repairs

import (
	"hash/maphash"
	"sync"

	"healer/internal/data/repair/gate"
	"healer/internal/sql/schema"
)

// mostAnnounced limits the number of versions that an agent remembers. When it is exceeded, all are forgotten.
const mostAnnounced = 50_000

// announced remembers the versions that an agent's repairs have saved. A write that keeps being rejected is saved again on
// every attempt, but should be announced only once.
type announced struct {
	mu     sync.Mutex
	seed   maphash.Seed
	hashes map[uint64]bool
}

// anyNew records the versions, and reports whether any of them is saved for the first time.
func (a *announced) anyNew(versions []gate.Saved) (first bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.hashes == nil || len(a.hashes) > mostAnnounced {
		a.seed, a.hashes = maphash.MakeSeed(), map[uint64]bool{}
	}
	for _, v := range versions {
		hash := maphash.Comparable(a.seed, [...]string{v.Table.String(), v.Key.ID(), v.Node, string(v.Fate), v.At.String(), schema.Digest(v.Values)})
		first, a.hashes[hash] = first || !a.hashes[hash], true
	}
	return first
}
