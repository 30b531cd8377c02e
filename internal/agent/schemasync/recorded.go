package schemasync

import (
	"context"
	"slices"
	"time"

	"healer/internal/agent/observe"
	"healer/internal/data/migration/agreed"
	"healer/internal/workflow/schemachange"
	"healer/planner"
)

// recordsEvery is how long the result of unrecorded is cached while recorded schema changes are still on their way to a
// node. Computing it reads the WAL of each link.
const recordsEvery = 3 * time.Second

// filteredDecision is the last decision without the schema changes that event triggers have recorded. Those arrive by
// replication and need no plan.
type filteredDecision struct {
	decision agreed.Decision
	// partial is agreed.Question.PartlyStuck.
	partial bool
	// until is when the result expires. If it is zero, the result is valid until a schema changes, or a server's record
	// of unfinished schema work does.
	until time.Time
}

// unrecorded returns the schema changes that need a plan because no event trigger has recorded them, or false if that
// is not known yet. Most differences come from a recorded migration that arrives within moments, so it queries the
// servers only after the schemas have been unchanged for ddlQuietPeriod.
func (d *Loop) unrecorded(ctx context.Context, w planner.World) (agreed.Decision, bool) {
	if !d.Config.Schema.Triggers || len(d.decision.Works)+len(d.decision.Left) == 0 {
		return d.decision, true
	}
	if s := d.filtered; s != nil && (s.until.IsZero() || w.Now.Before(s.until)) {
		return s.decision, true
	}
	unknown := agreed.Decision{Unfinished: d.decision.Unfinished}
	if time.Since(d.changed) < ddlQuietPeriod {
		return unknown, false
	}
	limited, cancel := context.WithTimeout(ctx, observe.ReadLimit)
	defer cancel()
	records := schemachange.Records{Finder: d.Finder, Servers: d.Servers}
	q := records.Ask(limited, d.Scheduler.ForSchemaPlans(w), d.question)
	if d.outdated(ctx, "") {
		return unknown, false
	}
	d.filtered = &filteredDecision{decision: d.agreed.Decide(q), partial: q.PartlyStuck()}
	if len(q.Behind) > 0 || len(w.Flows.Stopped()) > 0 {
		d.filtered.until = time.Now().Add(recordsEvery)
	}
	return d.filtered.decision, true
}

// awaitsNode reports whether a plan would leave out a node that can probably take part soon.
func (d *Loop) awaitsNode(w planner.World) bool {
	return schemachange.Awaited(w, d.question) || d.filtered != nil && d.filtered.partial
}

// outdated reads the schemas again, and reports whether one may have changed since the last decision. It ignores
// changes on the node named by except. A schema that cannot be read counts as changed, because ongoing DDL is the usual
// cause.
func (d *Loop) outdated(ctx context.Context, except string) bool {
	unread := d.Schemas.Refresh(ctx)
	latest := d.Schemas.Latest()
	for node, r := range d.question.Now {
		if latest[node] == nil {
			return true
		}
		if node != except && (slices.Contains(unread, node) || latest[node].Sign != r.Schema.Sign) {
			return true
		}
	}
	return false
}
