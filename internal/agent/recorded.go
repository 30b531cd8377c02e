package agent

import (
	"context"
	"time"

	"healer/internal/data/migration/agreed"
	"healer/internal/workflow/schemachange"
	"healer/planner"
)

// recordsEvery is how long an answer holds while a node has recorded schema changes coming. It reads the WAL of each link.
const recordsEvery = 3 * time.Second

// sifted is the last decision without the changes that are on their way as records.
type sifted struct {
	decision agreed.Decision
	// until is when to ask again; zero if only news can change the answer.
	until time.Time
}

// unrecorded returns what is left to carry from the catalogs, and false if that is not known yet. Most differences are those of
// a migration that arrives within a moment, so it does not ask before the schemas have been still for a while.
func (d *deployments) unrecorded(ctx context.Context, w planner.World) (agreed.Decision, bool) {
	if !d.cfg.Schema.Triggers || len(d.decision.Works)+len(d.decision.Left) == 0 {
		return d.decision, true
	}
	if s := d.sifted; s != nil && (s.until.IsZero() || w.Now.Before(s.until)) {
		return s.decision, true
	}
	unknown := agreed.Decision{Unfinished: d.decision.Unfinished}
	if time.Since(d.changed) < stillFor {
		return unknown, false
	}
	limited, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	q := schemachange.Records{Finder: d.finder, Servers: d.servers}.Ask(limited, w, d.question)
	if d.outdated(ctx, "") {
		return unknown, false
	}
	d.sifted = &sifted{decision: d.agreed.Decide(q)}
	if len(q.Behind) > 0 || len(w.Flows.Stopped()) > 0 {
		d.sifted.until = time.Now().Add(recordsEvery)
	}
	return d.sifted.decision, true
}

// outdated reads the schemas again, and reports whether one is not that of the last question. That of the node except does not count.
func (d *deployments) outdated(ctx context.Context, except string) bool {
	d.schemas.Refresh(ctx)
	latest := d.schemas.Latest()
	for node, r := range d.question.Now {
		if latest[node] == nil || latest[node].Sign != r.Schema.Sign && node != except {
			return true
		}
	}
	return false
}
