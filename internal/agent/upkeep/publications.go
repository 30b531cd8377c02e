package upkeep

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"sync/atomic"
	"time"

	"healer/internal/agent/facts"
	"healer/internal/agent/memory"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// unchangedPublications is how often the publications are checked while no catalog changes. A check reads what every
// node publishes to every other, which takes seconds with ten thousand tables.
const unchangedPublications = 5 * time.Minute

// publicationCheck records the last check of the publications. again is when the next one is due even if nothing
// changes. ends has the nodes' flushed LSNs at the last check, or nil if one was unknown. changes has the change
// counters of their catalogs.
type publicationCheck struct {
	again   time.Time
	ends    map[string]topology.LSN
	changes map[string]int64
}

// due reports whether a check may find anything new, and assumes that the caller then makes it. Until the next check is
// due anyway, it queries the catalogs' change counters only if WAL was written.
func (c *publicationCheck) due(ends map[string]topology.LSN, changes func() map[string]int64) bool {
	early := time.Now().Before(c.again)
	if early && ends != nil && maps.Equal(ends, c.ends) {
		return false
	}
	now := changes()
	due := !early || !maps.Equal(now, c.changes)
	c.ends = ends
	c.changes = now
	if due {
		c.again = time.Now().Add(unchangedPublications)
	}
	return due
}

// Publications adds newly replicated tables to the node's publications. Changes made to a table before it was added
// cannot be decoded, which the planner takes into account.
type Publications struct {
	Node   string
	Engine *engine.Engine
	Ends   *memory.WALEnds
	Facts  *facts.Facts
	Log    *slog.Logger
	// ReadOnly leaves the publications as they are.
	ReadOnly bool

	last    publicationCheck
	changes atomic.Int64
	// updateErr stands until the next attempt.
	updateErr error
}

// CatalogChanges counts how often the catalogs were found to have changed.
func (p *Publications) CatalogChanges() int64 { return p.changes.Load() }

// Ready is the condition of Keep.
func (p *Publications) Ready(w planner.World) bool {
	n, _ := w.Observation.Node(p.Node)
	return ready(n)
}

// Keep updates the publications, and looks for tables that a subscription does not receive.
func (p *Publications) Keep(ctx context.Context, w planner.World) error {
	before := p.last.changes
	due := p.last.due(p.Ends.Positions(w.Observation), func() map[string]int64 { return p.Engine.CatalogChanges(ctx) })
	if !maps.Equal(before, p.last.changes) {
		p.changes.Add(1)
	}
	readErr := p.Facts.ReadUnreceived(ctx, w.Observation, due)
	if due && !p.ReadOnly {
		p.updateErr = p.update(ctx)
	}
	return cmp.Or(p.updateErr, readErr)
}

func (p *Publications) update(ctx context.Context) error {
	began := time.Now()
	changed, complete, err := p.Engine.CheckPublication(ctx, p.Node)
	if !complete {
		p.last.again = time.Now().Add(facts.RecheckFactor * time.Since(began))
	}
	if changed {
		p.Log.Info("publications now match the replicated tables", "node", p.Node)
	}
	return err
}
