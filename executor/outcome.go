package executor

import (
	"errors"
	"time"

	"healer/planner"
	"healer/topology"
)

// ErrCancelled is the cause (see context.WithCancelCause) with which an operator's cancellation ends the context of a running
// plan. Any other cause means that the agent is stopping and another will continue, so no event is published.
var ErrCancelled = errors.New("cancelled by an operator")

// State is how a run of a plan ended.
type State string

// The states of a run.
const (
	// Nothing: the plan had no steps.
	Nothing State = "nothing"
	// Verified: the recovery is complete, and all nodes that are not lost are equal.
	Verified State = "verified"
	// Incomplete: all steps are done, but a node that is not lost was left out. Err says which, and why.
	Incomplete State = "incomplete"
	// Rejoined: the returned node is part of the mesh again.
	Rejoined State = "rejoined"
	// Dropped: the survivors keep nothing for the node any more.
	Dropped State = "dropped"
	// Healed: the plan for stopped links, or for a schema change, is done.
	Healed State = "healed"
	// Failed: something is left to do; Err says why.
	Failed State = "failed"
	// Yielded: another agent is doing part of the plan, or another plan must run first. All other steps are done.
	Yielded State = "yielded"
	// Cancelled: the run's context ended.
	Cancelled State = "cancelled"
)

// StepState is how one step ended.
type StepState string

// The states of a step.
const (
	// StepPending: the run ended before the step's turn.
	StepPending StepState = "pending"
	// StepDone: this run did it.
	StepDone StepState = "done"
	// StepAlready: it was done before this run began with it.
	StepAlready StepState = "already"
	// StepFailed: it could not be done.
	StepFailed StepState = "failed"
	// StepYielded: another agent is doing it, or another plan must run first.
	StepYielded StepState = "yielded"
	// StepCancelled: the run was cancelled meanwhile.
	StepCancelled StepState = "cancelled"
	// StepBlocked: a step it depends on was not done.
	StepBlocked StepState = "blocked"
)

// ok reports whether steps that depend on this one may go on.
func (s StepState) ok() bool { return s == StepDone || s == StepAlready }

// StepOutcome is how one step went.
type StepOutcome struct {
	Step  planner.Step
	State StepState
	// Attempts counts the tries, of which the last one decided.
	Attempts int
	Started  time.Time
	Duration time.Duration
	Evidence string
	Figures  map[string]int64
	// Conflicts is nil when there were none.
	Conflicts *topology.ConflictLog
	Err       error
}

// Outcome is how a run of a plan went.
type Outcome struct {
	State State
	// Run names the run in the journal and in events.
	Run string
	// Plan is the plan after the observe step, without the laggards whose replay failed.
	Plan planner.Plan
	// Err is the first permanent error, or else the first error. A
	// *planner.Refusal is in its chain when the observe step found that the
	// recovery must not go on.
	Err error
	// Replan is true when a new plan may succeed although this one did not: a
	// node was lost meanwhile, or a transient error lasted too long.
	Replan bool
	// Steps are in the plan's order, with those that were never started.
	Steps    []StepOutcome
	Started  time.Time
	Duration time.Duration
}
