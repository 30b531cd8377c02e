package executor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"healer/events"
	"healer/internal/codes"
	"healer/planner"
	"healer/topology"
)

// maxRounds limits how often one run of a plan fences (disables the subscription to the lost node on) additional survivors that
// appear at the observe step. If more appear after that, the run fails.
const maxRounds = 5

// run is one execution of a plan. Except for the fields that a mutex guards, only the loop in steps uses it.
// The goroutines of steps get copies.
type run struct {
	*Executor
	id    string
	log   *slog.Logger
	rules rules
	// initial is the plan that Run was given. It never changes, so every step may read it.
	initial planner.Plan
	// plan is the current plan.
	plan planner.Plan
	// past are outcomes of steps that the plan no longer has.
	past []StepOutcome
	out  map[string]StepOutcome
	// busy are the ids of running steps.
	busy   map[string]bool
	rounds int
	// failed are the laggards whose replay has failed, or whose rows still differ.
	failed []events.LeftOut
	// left is the result of leftOut; nil before its first call.
	left []events.LeftOut

	cancel context.CancelCauseFunc
	do     action

	// noteMu keeps the entries of the journal in order, seq counts them.
	noteMu sync.Mutex
	seq    int

	// start publishes recovery.started. started is set from then on, closed once an event has told how the run ended.
	start           sync.Once
	started, closed atomic.Bool

	mu sync.Mutex
	// next is the plan that the observe step found.
	next *planner.Plan
	// dead is set by a failpoint: nothing is recorded or published from then on.
	dead error
}

// Run runs the plan. A step starts when all steps that it depends on are done, so independent steps run in parallel.
//
// If the replay to one laggard fails, or another agent is doing it, the other laggards are still verified and released. That
// laggard's clone stays, and so does the record on its server that the recovery is unfinished, so the next plan continues where
// this one stopped. Any other failure blocks the steps that depend on it.
//
// Run returns only after all its goroutines have ended, even if the context is cancelled.
func (e *Executor) Run(parent context.Context, p planner.Plan) Outcome {
	r := &run{
		Executor: e, id: e.cfg.NewRun(), rules: rulesOf(p.Kind), initial: p, plan: p,
		out: map[string]StepOutcome{}, busy: map[string]bool{},
	}
	r.log = e.cfg.Logger.With("recovery", p.ID, "run", r.id, "node", p.Node)
	began := e.cfg.Now()
	if p.Empty() {
		o := Outcome{State: Nothing, Run: r.id, Plan: p, Started: began, Err: Unverified(p.LeftOut)}
		if o.Err != nil {
			o.State = Incomplete
		}
		return o
	}
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	r.cancel = cancel
	r.do = r.withEvents(r.withJournal(r.withTiming(r.withRetries(r.abortOnLoss(r.tryOnce)))))

	r.note(Entry{Event: EntryBegin, Plan: &p})
	r.announcePlan(p)
	r.steps(ctx)
	o := r.outcome(parent)
	o.Started, o.Duration = began, e.cfg.Now().Sub(began)
	r.announceEnd(o, context.Cause(parent))
	r.note(endEntry(o))
	return o
}

// steps is the main loop: it starts the steps that are ready, waits for one to end, and repeats.
func (r *run) steps(ctx context.Context) {
	var g errgroup.Group
	ended := make(chan StepOutcome)
	for {
		for _, s := range r.ready(ctx) {
			p := r.plan
			r.busy[s.ID] = true
			g.Go(func() error {
				ended <- r.do(ctx, p, s)
				return nil
			})
		}
		if len(r.busy) == 0 {
			break
		}
		r.finish(<-ended)
	}
	_ = g.Wait() // every step's error is in its outcome
}

// ready returns the steps that can start, and flags those that never can.
func (r *run) ready(ctx context.Context) []planner.Step {
	if ctx.Err() != nil {
		return nil
	}
	var out []planner.Step
	for again := true; again; {
		again = false
		out = out[:0]
		for _, s := range r.plan.Steps {
			if _, over := r.out[s.ID]; over || r.busy[s.ID] {
				continue
			}
			switch r.turn(s) {
			case turnNow:
				out = append(out, s)
			case turnNever:
				r.out[s.ID] = StepOutcome{Step: s, State: StepBlocked}
				again = true
			case turnLater:
			}
		}
	}
	return out
}

type turn int

const (
	turnLater turn = iota
	turnNow
	turnNever
)

// turn says whether a step may start. The verify step waits for the replays to all laggards, and starts if at
// least one of them has succeeded.
func (r *run) turn(s planner.Step) turn {
	good, bad, open := 0, 0, 0
	for _, id := range s.After {
		o, over := r.out[id]
		switch {
		case over && o.State.ok():
			good++
		case over || !r.has(id):
			bad++
		default:
			open++
		}
	}
	oneIsEnough := s.Kind == planner.StepVerify && (open > 0 || good > 0)
	switch {
	case bad > 0 && !oneIsEnough:
		return turnNever
	case open > 0:
		return turnLater
	default:
		return turnNow
	}
}

// has reports whether the plan has the step at all.
func (r *run) has(id string) bool {
	return slices.ContainsFunc(r.plan.Steps, func(s planner.Step) bool { return s.ID == id })
}

// finish records the outcome of a step and acts on it. For example, it removes from the plan a laggard whose step has failed.
func (r *run) finish(o StepOutcome) {
	delete(r.busy, o.Step.ID)
	r.out[o.Step.ID] = o
	switch {
	case o.State.ok() && o.Step.Kind == planner.StepObserve:
		r.adoptNewPlan()
	case o.State.ok() && o.Step.Kind == planner.StepVerify:
		r.failed = append(r.failed, unrepaired(r.plan, o)...)
		r.announceVerified()
	case !o.State.ok() && o.Step.Target != "" && o.Step.Kind != planner.StepRelease:
		r.failed = append(r.failed, failedLaggard(o))
		r.plan = r.plan.Without(o.Step.Target)
	}
}

// observe makes a new plan. If a fence set by this run is not effective yet, the error is transient and the step is retried,
// because the apply worker may not have exited.
func (r *run) observe(ctx context.Context, p planner.Plan) (StepState, Result, error) {
	next, refusal, err := r.cfg.Replanner.Replan(ctx, p)
	if err != nil {
		return "", Result{}, err
	}
	if refusal != nil {
		f := codes.New(string(refusal.Reason)).On(refusal.Node).Remedy(refusal.Remedy).Wrap(refusal)
		switch {
		// Yield instead of retrying: the next pass of the agent's main loop finds these conditions too, and the status shows them
		// while they last.
		case refusal.Reason == planner.RecoveryRunning, refusal.Reason == planner.TableLocked:
			f.Class = topology.Conflict
		case refusal.Wait:
			f.Class = topology.Transient
		}
		return "", Result{}, f
	}
	if next.ID != p.ID {
		return "", Result{}, codes.New(CodeWrongPlan).Errorf("internal error: recovery %s of failed node %s was "+
			"stopped, because planning it again gave a different recovery, %s; report a bug, "+
			"with the output of `healer recovery show last`", p.ID, p.Node, next.ID)
	}
	if !next.Fenced && !newFences(p, next) {
		return "", Result{}, codes.New(CodeNotFenced).Transient().
			Errorf("the recovery is waiting for the apply workers of the subscriptions to the failed node %s to exit; "+
				"Healer has disabled those subscriptions and tries again by itself, so do not enable them", p.Node)
	}
	r.mu.Lock()
	r.next = &next
	r.mu.Unlock()
	return StepDone, Result{
		Evidence: fmt.Sprintf("highest applied LSN is %s, on %s; nodes behind: %d", next.Watermark, next.Source, len(next.Lanes)),
	}, nil
}

// newFences reports whether next fences a node that p does not.
func newFences(p, next planner.Plan) bool {
	return slices.ContainsFunc(next.Steps, func(s planner.Step) bool {
		return s.Kind == planner.StepFence && !slices.ContainsFunc(p.Steps, func(o planner.Step) bool { return o.ID == s.ID })
	})
}

// adoptNewPlan replaces the plan with the one from the observe step. Completed steps stay completed. If the new
// plan fences additional survivors, their progress was still changing when it was made, so they are fenced
// first and the observe step runs again.
func (r *run) adoptNewPlan() {
	r.mu.Lock()
	next := *r.next
	r.mu.Unlock()
	again := !next.Fenced && newFences(r.plan, next)
	for _, s := range r.plan.Steps {
		if o, over := r.out[s.ID]; over && !slices.ContainsFunc(next.Steps, func(n planner.Step) bool { return n.ID == s.ID }) {
			r.past = append(r.past, o)
		}
	}
	r.plan = next
	r.note(Entry{Event: EntryPlan, Plan: &next})
	r.announcePlan(next)
	if !again {
		return
	}
	r.rounds++
	for _, s := range next.Steps {
		if s.Kind != planner.StepObserve {
			continue
		}
		o := r.out[s.ID]
		delete(r.out, s.ID)
		if r.rounds >= maxRounds {
			o.State = StepFailed
			o.Err = codes.New(CodeNotFenced).Transient().Errorf("could not stop all replication from the failed node "+
				"%s: after each of %d attempts, another subscription to it was enabled; "+
				"stop whatever creates or enables these subscriptions", next.Node, r.rounds)
			r.out[s.ID] = o
		}
	}
}

// outcome summarizes the run.
func (r *run) outcome(parent context.Context) Outcome {
	o := Outcome{Run: r.id, Plan: r.plan, State: r.rules.success, Steps: slices.Clone(r.past)}
	for _, s := range r.plan.Steps {
		so, over := r.out[s.ID]
		if !over {
			so = StepOutcome{Step: s, State: StepPending}
		}
		o.Steps = append(o.Steps, so)
	}
	states, worst := map[StepState]bool{}, 0
	for _, so := range o.Steps {
		states[so.State] = true
		if so.State == StepFailed && topology.ClassOf(so.Err) == topology.Transient {
			o.Replan = true
		}
		if w := errorRank(so); w > worst {
			worst, o.Err = w, so.Err
		}
	}
	switch {
	case r.dead != nil:
		o.State, o.Err = Failed, r.dead
	case parent.Err() != nil && (states[StepCancelled] || states[StepPending]):
		o.State, o.Err = Cancelled, errors.Join(context.Cause(parent), o.Err)
	case states[StepFailed]:
		o.State = Failed
	case states[StepYielded]:
		o.State = Yielded
	case o.State == Verified && len(r.leftOut()) > 0:
		o.State, o.Err = Incomplete, Unverified(r.leftOut())
	}
	return o
}

// errorRank ranks errors by their importance to an operator: permanent ones highest, then transient ones, then those of steps
// that were cancelled or yielded.
func errorRank(o StepOutcome) int {
	switch {
	case o.Err == nil:
		return 0
	case o.State != StepFailed:
		return 1
	case topology.ClassOf(o.Err) == topology.Transient:
		return 2
	default:
		return 3
	}
}

// failpoint lets a test end the run here, as if the process had died.
func (r *run) failpoint(at At, s planner.Step) error {
	err := r.cfg.Failpoint(at, s)
	if err == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.dead == nil {
		r.dead = err
	}
	r.cancel(err)
	return err
}

// alive reports whether the run may still record and publish anything.
func (r *run) alive() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dead == nil
}
