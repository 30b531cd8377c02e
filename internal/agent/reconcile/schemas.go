package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/primary/ladder"
	"healer/internal/workflow"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/topology"
)

// ForSchemaPlans returns w without the links from the primary, unless the ladder leaves them to the plans for schema
// changes.
func (s *Scheduler) ForSchemaPlans(w planner.World) planner.World {
	if s.Config.Writers == config.WritersPrimary && !s.followers.copySchema.Load() {
		primary := s.RunEnv.Primary()
		w.Flows = slices.DeleteFunc(slices.Clone(w.Flows), func(f topology.Flow) bool { return f.Provider == primary })
	}
	return w
}

// schemaPlanEnded tells the ladder how a plan for schema changes has ended. Rows that still differ are worth another
// try, but they count too, because they may differ for ever.
func (f *followers) schemaPlanEnded(p schemachange.Planned, q agreed.Question, out executor.Outcome) {
	failure, _ := errors.AsType[*topology.Fault](out.Err)
	switch {
	case out.State == executor.Healed:
		f.with((*ladder.Ladder).Copied)
	case out.State != executor.Failed, failure == nil:
	case !out.Replan || failure.Code == topology.FindingUnreceived:
		f.with(func(l *ladder.Ladder) { l.NotCopied(q.Primary, p.Followers(q), failure, time.Now()) })
	}
}

// RunSchemaPlan runs a plan that has begun in the table, and reports whether it has healed the schemas.
func (s *Scheduler) RunSchemaPlan(ctx context.Context, w planner.World, p schemachange.Planned,
	q agreed.Question,
) bool {
	job := s.job(p.Trigger, p.Plan, w.Observation)
	job.Schema = p.Work
	out := workflow.Run(ctx, s.RunEnv, job)
	s.Table.Ended(p.Plan, out.Outcome, time.Now())
	s.followers.schemaPlanEnded(p, q, out.Outcome)
	if out.State == executor.Healed {
		s.retryNow.Store(true)
	}
	return out.State == executor.Healed
}

// SchemasCopied tells the ladder that no schema change is left to copy.
func (s *Scheduler) SchemasCopied() { s.followers.with((*ladder.Ladder).Copied) }

// SetSchemaCurrent sets the nodes that lack no schema change.
func (s *Scheduler) SetSchemaCurrent(nodes []string) { s.schemaCurrent.Store(&nodes) }
