package workflow

import (
	"context"
	"errors"

	"healer/internal/workflow/member"
	"healer/planner"
)

// Rehearse is a dry run of a recovery. It returns the refusal that would stop the steps before they replay anything, or nil. It
// changes nothing, and reads neither WAL nor rows.
func Rehearse(ctx context.Context, env Env, job Job) (*planner.Refusal, error) {
	return open(env, job).recovery().Rehearse(ctx, job.Plan)
}

// Inspect checks those preconditions of add, readmit or rebuild that an observation does not cover. With survey, it also
// determines what a readmission would do to the rows. It changes nothing.
func Inspect(ctx context.Context, env Env, job Job, survey bool) (member.Report, error) {
	r := open(env, job)
	w := r.member()
	err := w.Inspect(ctx, survey)
	report := w.Report()
	return report, errors.Join(err, r.close(ctx, w))
}
