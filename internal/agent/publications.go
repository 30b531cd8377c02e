package agent

import (
	"context"
	"maps"
	"time"

	"healer/topology"
)

// The node's publications are checked every publicationsEvery, but only every unchangedPublications while no catalog changes. A
// check reads what every node publishes to every other, which takes seconds with ten thousand tables. If a check was
// incomplete, the agent waits recheckFactor times as long as that check took before the next one.
const (
	publicationsEvery     = 10 * time.Second
	unchangedPublications = 5 * time.Minute
	recheckFactor         = 20
)

// publicationCheck records the last check of the publications. again is when the next one is due even if nothing changes. ends
// has the nodes' flushed LSNs at the last check, or nil if one was unknown. changes has the change counters of their catalogs.
type publicationCheck struct {
	again   time.Time
	ends    map[string]topology.LSN
	changes map[string]int64
}

// due reports whether a check may find anything new, and assumes that the caller then makes it. Until the next check is due
// anyway, it queries the catalogs' change counters only if WAL was written.
func (c *publicationCheck) due(ends map[string]topology.LSN, changes func() map[string]int64) bool {
	early := time.Now().Before(c.again)
	if early && ends != nil && maps.Equal(ends, c.ends) {
		return false
	}
	now := changes()
	due := !early || !maps.Equal(now, c.changes)
	c.ends, c.changes = ends, now
	if due {
		c.again = time.Now().Add(unchangedPublications)
	}
	return due
}

// keepPublications adds newly replicated tables to the node's publications. Changes made to a table before it was added cannot
// be decoded, which the planner takes into account. The loop also looks for tables that a subscription does not receive.
func (l *localNode) keepPublications(ctx context.Context) {
	tick := time.NewTicker(publicationsEvery)
	defer tick.Stop()
	reported := ""
	var last publicationCheck
	changes := func() map[string]int64 { return l.engine.CatalogChanges(ctx) }
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		obs := l.observer.view.observation()
		n, _ := obs.Node(l.node)
		if _, blocked := n.Blocked(); !n.Reachable || blocked || n.InRecovery {
			continue
		}
		before := last.changes
		due := last.due(l.observer.memory.ends.positions(obs), changes)
		if !maps.Equal(before, last.changes) {
			l.observer.view.catalogs.Add(1)
		}
		l.observer.facts.readUnreceived(ctx, obs, due)
		if !due || l.keeper == nil {
			continue
		}
		begun := time.Now()
		changed, complete, err := l.engine.CheckPublication(ctx, l.node)
		if !complete {
			last.again = time.Now().Add(recheckFactor * time.Since(begun))
		}
		problem := ""
		if err != nil {
			problem = err.Error()
		}
		switch {
		case ctx.Err() != nil:
			return
		case changed:
			l.log.Info("publications now match the replicated tables", "node", l.node)
		case problem != "" && problem != reported:
			l.log.Warn("cannot update the publications: "+problem, "node", l.node)
		}
		reported = problem
	}
}
