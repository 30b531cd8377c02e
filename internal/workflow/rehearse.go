package workflow

import (
	"context"
	"errors"

	"healer/internal/workflow/member"
	"healer/planner"
)

// Rehearse returns the refusal with which the steps of a recovery would stop before they carry anything; nil if there
// is none. It changes nothing, and reads neither the log nor rows.
func Rehearse(ctx context.Context, env Env, job Job) (*planner.Refusal, error) {
	return open(env, job).recovery().Rehearse(ctx, job.Plan)
}

// Inspect checks what an observation does not show of the preconditions of add, readmit or rebuild. With survey, it also
// finds out what a readmission would do to the rows. It changes nothing.
func Inspect(ctx context.Context, env Env, job Job, survey bool) (member.Report, error) {
	r := open(env, job)
	w := r.member()
	err := w.Inspect(ctx, survey)
	report := w.Report()
	return report, errors.Join(err, r.close(ctx, w))
}
