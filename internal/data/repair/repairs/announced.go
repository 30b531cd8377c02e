package repairs

import (
	"hash/maphash"
	"sync"

	"healer/internal/data/repair/gate"
	"healer/internal/data/server/schema"
)

// mostAnnounced limits the versions that an agent remembers. Beyond it the memory begins anew.
const mostAnnounced = 50_000

// announced has the versions that an agent's repairs have saved. A write that is refused is saved again at each attempt, and that
// is no news.
type announced struct {
	mu     sync.Mutex
	seed   maphash.Seed
	hashes map[uint64]bool
}

// news reports whether one of the versions is saved for the first time.
func (a *announced) news(versions []gate.Saved) (first bool) {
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
