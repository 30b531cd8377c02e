package relay

import (
	"context"
	"math"
	"slices"
	"sync"

	"healer/topology"
)

// cut is where the replays of several links to one target end. The transactions of each wait for those of the others on
// which they build, so all have to end at one moment of their source.
type cut struct {
	mu      sync.Mutex
	sources map[string]topology.NodeState
}

// limit returns the LSN beyond which the link must not be replayed. A new slot needs all that the source has.
func (c *cut) limit(ctx context.Context, l *relayed) (topology.LSN, error) {
	shared := slices.ContainsFunc(l.round.links, func(other *relayed) bool { return other != l && other.Target == l.Target })
	if !shared || l.Renew {
		return math.MaxUint64, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	source, read := c.sources[l.Source]
	if !read {
		var err error
		source, err = l.round.Observe(ctx, l.Source)
		if err != nil {
			return 0, err
		}
		if c.sources == nil {
			c.sources = map[string]topology.NodeState{}
		}
		c.sources[l.Source] = source
	}
	sub, _ := source.From(l.Provider)
	return max(sub.Progress, l.laggard.From), nil
}
