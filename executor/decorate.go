package executor

import (
	"context"

	"healer/planner"
)

// withTiming records when a step began and how long it took.
func (r *run) withTiming(next action) action {
	return func(ctx context.Context, p planner.Plan, s planner.Step) StepOutcome {
		began := r.cfg.Now()
		out := next(ctx, p, s)
		out.Started, out.Duration = began, r.cfg.Now().Sub(began)
		return out
	}
}

// withJournal writes a journal entry before a step and another with its outcome.
func (r *run) withJournal(next action) action {
	return func(ctx context.Context, p planner.Plan, s planner.Step) StepOutcome {
		r.note(Entry{Event: EntryIntent, Step: &s})
		out := next(ctx, p, s)
		r.note(stepEntry(out))
		return out
	}
}

// withEvents logs and publishes the outcome of a step.
func (r *run) withEvents(next action) action {
	return func(ctx context.Context, p planner.Plan, s planner.Step) StepOutcome {
		out := next(ctx, p, s)
		log := r.log.With("step", s.Kind, "on", s.Node, "target", s.Target, "state", out.State, "took", out.Duration)
		if out.Err != nil {
			log.Warn("step ended", "err", out.Err)
		} else {
			log.Info("step ended", "evidence", out.Evidence)
		}
		r.announceStep(out)
		r.announceSuperseded(out)
		return out
	}
}
