package tablelock

import (
	"context"
	"sync"
	"time"

	"healer/postgres"
	"healer/topology"
)

// rejoinWithin is for how long after its return migrations wait for a fenced node.
const rejoinWithin = 20 * time.Second

// returns knows when each node has begun to answer again.
type returns struct{ at sync.Map }

func (r *returns) watch(ctx context.Context, observation func() topology.Observation) {
	away := map[string]bool{}
	for postgres.Pause(ctx, time.Second/4) == nil {
		for _, n := range observation().Nodes {
			if !n.Reachable {
				r.at.Delete(n.Name)
			} else if away[n.Name] {
				r.at.Store(n.Name, time.Now())
			}
			away[n.Name] = !n.Reachable
		}
	}
}

func (r *returns) recent(node string) bool {
	stored, _ := r.at.Load(node)
	at, _ := stored.(time.Time)
	return time.Since(at) < rejoinWithin
}
