package executor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"

	"healer/internal/codes"
	"healer/internal/rules/runend"
	"healer/planner"
	"healer/topology"
)

// At names a boundary at which a test can kill a running plan.
type At string

// The boundaries of a step.
const (
	// BeforeApply: Check said that there is something to do.
	BeforeApply At = "before_apply"
	// AfterApply: it is done, and not recorded yet.
	AfterApply At = "after_apply"
)

// Codes of the faults that the executor itself reports.
const (
	// CodeNodeLost: the step acts on a node that is judged lost by now.
	CodeNodeLost = "node_lost"
	// CodeDeadline: no attempt succeeded within the step's deadline.
	CodeDeadline = "deadline"
	// CodeNotDone: Apply reported success, but Check says that it is not done.
	CodeNotDone = "not_done"
	// CodeNotFenced: a subscription to the lost node that this run has disabled can still apply changes.
	CodeNotFenced = "not_fenced"
	// CodeWrongPlan: the replanner returned a plan with another id.
	CodeWrongPlan = "wrong_plan"
	// CodeUnclassified: the error carries no fault.
	CodeUnclassified = "unclassified"
)

// lostPoll is how often a running step checks whether its node is lost.
const lostPoll = 500 * time.Millisecond

// attempt is one try of a step.
type attempt func(ctx context.Context, p planner.Plan, s planner.Step) (StepState, Result, error)

// action is a step with all of its tries.
type action func(ctx context.Context, p planner.Plan, s planner.Step) StepOutcome

// tryOnce checks whether the step is already done, and otherwise does it. If the result is visible in the
// catalogs, it checks again afterwards.
func (r *run) tryOnce(ctx context.Context, p planner.Plan, s planner.Step) (StepState, Result, error) {
	if s.Kind == planner.StepObserve {
		return r.observe(ctx, p)
	}
	h, ok := r.cfg.Handlers[s.Kind]
	if !ok {
		return "", Result{}, codes.New("unknown_step").
			Errorf("internal error: this version of Healer cannot run a plan step of type %q; report a bug", s.Kind)
	}
	done, evidence, err := h.Check(ctx, p, s)
	if err != nil {
		return "", Result{}, fmt.Errorf("cannot check whether the plan's step %q is still to be done: %w", s.Kind, err)
	}
	if done {
		return StepAlready, Result{Evidence: evidence}, nil
	}
	if err := r.failpoint(BeforeApply, s); err != nil {
		return "", Result{}, err
	}
	res, err := h.Apply(ctx, p, s)
	if errors.Is(err, runend.ErrAlready) {
		return StepAlready, res, nil
	}
	readsOnly := s.Kind == planner.StepCheck || s.Kind == planner.StepDrain
	if !readsOnly && (err == nil || topology.ClassOf(err) != topology.Conflict) {
		r.announceStart()
	}
	if err != nil {
		return "", res, err
	}
	if err := r.failpoint(AfterApply, s); err != nil {
		return "", Result{}, err
	}
	if !r.recheck[s.Kind] {
		return StepDone, res, nil
	}
	done, evidence, err = h.Check(ctx, p, s)
	switch {
	case err != nil:
		return "", res, fmt.Errorf("the plan's step %q has run, but its result cannot be checked; it is safe to repeat: %w", s.Kind, err)
	case !done:
		return "", res, codes.New(CodeNotDone).On(s.Node).Transient().
			Errorf("the plan's step %q reported no error, but did not take effect%s; check whether something else "+
				"changes the node's replication slots or subscriptions",
				s.Kind, strings.TrimSuffix(": "+evidence, ": "))
	}
	return StepDone, res, nil
}

// abortOnLoss ends the attempt when a node that it acts on is declared lost. Otherwise an unresponsive host
// would block it until the deadline.
func (r *run) abortOnLoss(next attempt) attempt {
	return func(ctx context.Context, p planner.Plan, s planner.Step) (StepState, Result, error) {
		if f := r.lostOf(p, s); f != nil {
			return "", Result{}, f
		}
		ctx, end := UntilLost(ctx, lostPoll, func() error {
			if f := r.lostOf(p, s); f != nil {
				return f
			}
			return nil
		})
		state, res, err := next(ctx, p, s)
		var f *topology.Fault
		if err != nil && errors.As(context.Cause(ctx), &f) && f.Code == CodeNodeLost {
			err = lostDuring(f, err)
		}
		end()
		return state, res, err
	}
}

// lostDuring adds the attempt's error to the loss that ended it, unless that error contains
// the loss already.
func lostDuring(loss *topology.Fault, err error) *topology.Fault {
	f := *loss
	if !errors.Is(err, loss) {
		f.Err = fmt.Errorf("%w (%w)", loss.Err, err)
	}
	return &f
}

// UntilLost returns a context that also ends when lost returns an error, which is then its
// cause. lost is called at the given interval. The caller must call end.
func UntilLost(ctx context.Context, every time.Duration, lost func() error) (waiting context.Context, end func()) {
	waiting, cancel := context.WithCancelCause(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-waiting.Done():
				return
			case <-tick.C:
				if err := lost(); err != nil {
					cancel(err)
					return
				}
			}
		}
	}()
	return waiting, func() { cancel(nil); <-stopped }
}

// lostOf returns a fault if one of the nodes that the step acts on is lost.
func (r *run) lostOf(p planner.Plan, s planner.Step) *topology.Fault {
	lost := r.cfg.Lost()
	for _, n := range r.rules.actsOn(p, s) {
		if slices.Contains(lost, n) {
			hint := "no action needed: Healer makes a new plan without that node"
			if r.rules.joinsAnew {
				hint = "the run starts again when " + n + " is back"
			}
			return codes.New(CodeNodeLost).On(n).Transient().Remedy(hint).
				Errorf("the step %q of Healer's plan was aborted, because that step needs node %s, "+
					"which has just failed", s.Kind, n)
		}
	}
	return nil
}

// withRetries repeats the attempt while its errors are transient and the step's deadline allows it.
func (r *run) withRetries(next attempt) action {
	return func(parent context.Context, p planner.Plan, s planner.Step) StepOutcome {
		out := StepOutcome{Step: s}
		ctx, cancel := r.bounded(parent, s.Kind)
		defer cancel()
		var last error
		_, err := backoff.Retry(ctx, func() (struct{}, error) {
			out.Attempts++
			var res Result
			out.State, res, last = next(ctx, p, s)
			out.Evidence, out.Figures = res.Evidence, res.Figures
			out.Conflicts = nil
			if res.Conflicts != nil && len(res.Conflicts.Counts) > 0 {
				out.Conflicts = res.Conflicts
			}
			if last == nil {
				return struct{}{}, nil
			}
			if r.oneTry || !retryable(last) {
				return struct{}{}, backoff.Permanent(last)
			}
			r.note(Entry{Event: EntryAttempt, Step: &s, Attempts: out.Attempts, Error: text(last)})
			r.log.Debug("step failed, trying again", "step", s.Kind, "node", s.Node, "target", s.Target, "err", last)
			return struct{}{}, last
		}, backoff.WithBackOff(pause()), backoff.WithMaxElapsedTime(0))
		if err == nil {
			return out
		}
		out.State, out.Err = classifyFailure(parent, ctx, s, last)
		return out
	}
}

// bounded returns a context that ends at the deadline for that kind of step, if there is one.
func (r *run) bounded(ctx context.Context, k planner.StepKind) (context.Context, context.CancelFunc) {
	if limit, has := r.cfg.Deadlines[k]; has {
		return context.WithTimeout(ctx, limit)
	}
	return context.WithCancel(ctx)
}

// pause returns the back-off between attempts: from about 100 ms to about 5 s, randomized by ±50% so that two
// agents do not retry in step.
func pause() backoff.BackOff {
	b := backoff.NewExponentialBackOff()
	b.InitialInterval = 100 * time.Millisecond
	b.Multiplier = 1.7
	b.MaxInterval = 5 * time.Second
	return b
}

// retryable reports whether another attempt may help. It cannot if a node is lost.
func retryable(err error) bool {
	return topology.ClassOf(err) == topology.Transient && codeOf(err) != CodeNodeLost
}

// classifyFailure returns the state and the error of a step whose last attempt has failed.
func classifyFailure(parent, step context.Context, s planner.Step, last error) (StepState, error) {
	switch {
	case parent.Err() != nil:
		return StepCancelled, fmt.Errorf("%w: %w", context.Cause(parent), last)
	case topology.ClassOf(last) == topology.Conflict:
		return StepYielded, last
	case step.Err() != nil && codeOf(last) != CodeNodeLost:
		return StepFailed, codes.New(CodeDeadline).On(s.Node).Transient().Remedy(hintOf(last)).
			Errorf("the plan's step %q timed out after repeated attempts; the last error was: %w", s.Kind, last)
	default:
		return StepFailed, last
	}
}

// codeOf is the code of the outermost fault, or CodeUnclassified.
func codeOf(err error) string {
	if f, ok := errors.AsType[*topology.Fault](err); ok {
		return f.Code
	}
	return CodeUnclassified
}

// hintOf is the remedy of the outermost fault that has one.
func hintOf(err error) string {
	for err != nil {
		f, ok := errors.AsType[*topology.Fault](err)
		if !ok {
			return ""
		}
		if f.Hint != "" {
			return f.Hint
		}
		err = f.Err
	}
	return ""
}
