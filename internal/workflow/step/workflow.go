package step

import (
	"context"
	"strings"

	"healer/executor"
	"healer/planner"
)

// Workflow is the state of one run of one kind of plan.
type Workflow interface {
	// Handlers returns the handler that carries out each kind of step of the plan.
	Handlers() map[planner.StepKind]executor.Handler
	Rules() Rules
	// Close ends the run's sessions, and with them its locks.
	Close(ctx context.Context) error
}

// Rules say how the steps of a kind of plan are run.
type Rules struct {
	// Retry repeats a step after a transient error. It is off where steps build on the snapshots and sessions
	// of earlier ones.
	Retry bool
	// Deadlines gives each step its configured time limit. It is off for plans whose duration depends on the
	// size of the tables.
	Deadlines bool
	// Quiet keeps this run of the plan out of the events and the history, and opens no connections in advance.
	Quiet bool
	// Lock, if not nil, is called before the first step. So an agent that finds another agent at work leaves no
	// run in the history.
	Lock func(ctx context.Context) error
}

// Apply is a function that carries out a step. It is also an executor.Handler, whose Check always answers "not done yet". That
// suits a step that leaves no durable record, and so must be repeated each time the plan runs.
type Apply func(context.Context, planner.Plan, planner.Step) (executor.Result, error)

// Check implements executor.Handler.
func (Apply) Check(context.Context, planner.Plan, planner.Step) (bool, string, error) {
	return false, "", nil
}

// Apply implements executor.Handler.
func (a Apply) Apply(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	return a(ctx, p, s)
}

// Check reads from the catalogs whether a step is done already, and returns the evidence.
type Check func(context.Context, planner.Plan, planner.Step) (done bool, evidence string, err error)

// Checked is the handler of a step that may be done already.
func Checked(check Check, apply Apply) executor.Handler { return checked{apply, check} }

type checked struct {
	executor.Handler
	check Check
}

func (c checked) Check(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	return c.check(ctx, p, s)
}

// WithSaved wraps a step so that its evidence says where the row versions that this run of the plan has replaced are saved.
func (r *Nodes) WithSaved(apply Apply) Apply {
	return func(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
		res, err := apply(ctx, p, s)
		if saved := r.Repair.Saved(); saved != nil {
			res.Evidence = strings.TrimPrefix(res.Evidence+"; "+saved.Note(), "; ")
		}
		return res, err
	}
}
