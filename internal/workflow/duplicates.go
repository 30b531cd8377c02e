package workflow

import (
	"context"

	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow/linkheal"
	"healer/topology"
)

// Foresee returns how a plan of kind planner.Link would resolve the duplicates that other rows may reference.
// It changes nothing.
func Foresee(ctx context.Context, env Env, job Job) ([]duplicate.Verdict, error) {
	return open(env, job).link().Foresee(ctx, job.Plan)
}

// FirstRows returns the two rows at which each link of such a plan has stopped.
func FirstRows(ctx context.Context, env Env, job Job) ([]topology.Duplicate, error) {
	return open(env, job).link().FirstRows(ctx, job.Plan)
}

func (r *run) link() linkheal.Run {
	return linkheal.Run{Resolver: r.duplicates, Keep: r.job.Trigger.Asked.Keep, Tables: r.job.KeepIn}
}
