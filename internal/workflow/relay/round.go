package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/topology"
)

// Engine is what a relay needs of the mesh, beyond replays and waits. *engine.Engine satisfies it.
type Engine interface {
	step.Marker
	CloneSlot(ctx context.Context, node, src, dst string) error
	DropSlot(ctx context.Context, node, name string) error
	Flush(ctx context.Context, node string) (topology.LSN, error)
	Progress(ctx context.Context, node, originName string, flush bool) (topology.LSN, error)
	WhyNoRelay(ctx context.Context, provider, node, via string) (string, error)
	TakeOverAs(ctx context.Context, node string, sub topology.Subscription, as topology.Takeover) (topology.Takeover, error)
	MoveRelay(ctx context.Context, node string, sub topology.Subscription, from topology.LSN) error
	HandBack(ctx context.Context, node string, sub topology.Subscription) error

	Enable(ctx context.Context, node string, id uint32) error
	Disable(ctx context.Context, node string, id uint32) error
	Connects(ctx context.Context, node string, sub topology.Subscription, limit time.Duration) (bool, error)

	Slots(ctx context.Context, node string) ([]topology.Slot, error)
	DropMeshSlot(ctx context.Context, node, name string) error
	ConfirmRelayed(ctx context.Context, sub topology.Subscription, lsn topology.LSN) (bool, error)
	MatchFailover(ctx context.Context, node string, sub topology.Subscription) error
}

// Round is the state of one run of a plan of kind planner.Relay. Each of its links is replayed like the gap of one laggard in a
// recovery. Its steps are tried only once; after a failure, the next round resumes from what is recorded on the servers.
type Round struct {
	*step.Nodes
	engine Engine
	gaps   *gap.Replayer
	waiter *wait.Waiter
	locks  step.Locks
	plan   planner.Plan
	links  []*relayed
	// first is where the step subscribe ends.
	first cut
	// compared is set once the rows are found equal. stuck is set if another round would not make them equal.
	compared, stuck bool
}

// New returns a Round, without querying any server. The caller must close it.
func New(e Engine, gaps *gap.Replayer, waiter *wait.Waiter, p planner.Plan) *Round {
	r := &Round{Nodes: gaps.Nodes, engine: e, gaps: gaps, waiter: waiter, plan: p}
	for _, planned := range p.Relays {
		r.links = append(r.links, &relayed{RelayedLink: planned, round: r, laggard: &gap.Laggard{Lane: planned.Lane}})
	}
	return r
}

// Rules implements step.Workflow. Rounds follow each other every second, so they publish no events of their own.
func (*Round) Rules() step.Rules { return step.Rules{Deadlines: true, Quiet: true} }

// Handlers implements step.Workflow.
func (r *Round) Handlers() map[planner.StepKind]executor.Handler {
	all := map[planner.StepKind]executor.Handler{
		planner.StepVerify: r.WithSaved(r.waiter.WithResolved(r.verify)),
		planner.StepRemove: step.Apply(r.remove),
	}
	for kind, do := range map[planner.StepKind]func(*relayed, context.Context) (executor.Result, error){
		planner.StepFence: (*relayed).fence, planner.StepSlots: (*relayed).reserve, planner.StepClone: (*relayed).clone,
		planner.StepAdvance: (*relayed).advance, planner.StepSubscribe: (*relayed).subscribe, planner.StepConfirm: (*relayed).confirm,
		planner.StepHandOver: (*relayed).handOver, planner.StepRelease: (*relayed).release,
	} {
		all[kind] = r.waiter.WithResolved(func(ctx context.Context, _ planner.Plan, s planner.Step) (executor.Result, error) {
			return do(r.link(s.Node, s.Target), ctx)
		})
	}
	return all
}

// link finds a link of the round; nil if there is no such link.
func (r *Round) link(provider, subscriber string) *relayed {
	for _, l := range r.links {
		if l.Provider == provider && l.Target == subscriber {
			return l
		}
	}
	return nil
}

// Result is what one round of a relay has done for one link.
type Result struct {
	// Marked is set once the subscription has been taken over, and Done if all steps were completed. Ended is set if the link
	// was handed back to the subscription, and Connected if the subscription is known to work.
	Marked, Done, Ended, Connected bool
	// Repaired counts the rows of all links of the round.
	Transactions, Repaired int64
	// Failure is why a step failed. It is also nil if the round only yielded to another plan.
	Failure *planner.Refusal
	// Hopeless is set if it failed because the third node lacks what the subscriber needs.
	Hopeless bool
}

// Result picks from the outcome of the round what concerns one of its links.
func (r *Round) Result(d planner.Direction, out executor.Outcome) Result {
	l := r.link(d.Provider, d.Subscriber)
	res := Result{Marked: l.sub.Relayed(), Done: true, Ended: l.ended, Connected: l.connected}
	for _, s := range out.Steps {
		res.Repaired += s.Figures[executor.FigureRepaired]
		if s.Step.Node != d.Provider || s.Step.Target != d.Subscriber {
			continue
		}
		res.Done = res.Done && s.State == executor.StepDone
		res.Transactions += s.Figures[executor.FigureTransactions]
		if s.State != executor.StepFailed {
			continue
		}
		res.Failure = &planner.Refusal{
			Reason: planner.NoRelay, Why: fmt.Sprintf("cannot relay link %s through %s: %v", d, l.Source, s.Err), Remedy: "fix the cause: Healer retries automatically",
		}
		if f, is := errors.AsType[*topology.Fault](s.Err); is && f.Hint != "" {
			res.Failure.Node, res.Failure.Remedy = f.Node, f.Hint
			res.Hopeless = f.Code == string(planner.NoRelay)
		}
	}
	return res
}

// Close ends all sessions of the round, and with them its locks and temporary slots.
func (r *Round) Close(ctx context.Context) error {
	var errs []error
	for _, l := range r.links {
		if l.reserved != nil {
			errs = append(errs, l.reserved.Close(ctx))
		}
		errs = append(errs, l.laggard.Close(ctx))
	}
	return errors.Join(append(errs, r.locks.Release(ctx))...)
}

// remove drops a clone that no relay and no recovery uses.
func (r *Round) remove(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	if sub, err := r.lockRelay(ctx, s.Node, s.Target); err != nil || sub.TakenOver() {
		return executor.Result{}, cmp.Or(err, changed(s.Node, s.Target))
	}
	clone := p.Removes[0]
	return saying("copied slot %s dropped", clone.Name), r.engine.DropSlot(ctx, clone.Node, clone.Name)
}

// slotOf reads a subscription's slot on its provider, and reports whether the slot exists and still has its WAL.
func (r *Round) slotOf(ctx context.Context, sub topology.Subscription) (topology.Slot, bool, error) {
	slots, err := r.engine.Slots(ctx, sub.Provider)
	for _, s := range slots {
		if s.Name == sub.Slot {
			return s, s.WALStatus != "lost", nil
		}
	}
	return topology.Slot{}, false, err
}

func changed(provider, subscriber string) error {
	return codes.New("link_changed").Conflict().Errorf("link %s -> %s has changed since the plan was made; "+
		"run the command again, or let the agents plan anew", provider, subscriber)
}

func saying(format string, args ...any) executor.Result {
	return executor.Result{Evidence: fmt.Sprintf(format, args...)}
}
