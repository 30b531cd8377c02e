package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"healer/events"
	"healer/executor"
	"healer/internal/data/conflict"
	"healer/internal/data/replay"
	"healer/planner"
	"healer/topology"
)

// RelayEngine is what a relay needs from the mesh. postgres/engine satisfies it.
type RelayEngine interface {
	Engine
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

// PlanRelay decides about relays, and first reads what the planner needs for that. If reading fails, the decision
// still covers the relays that have begun.
func PlanRelay(ctx context.Context, e Engine, w planner.World, q planner.RelayRequest) (planner.Relaying, error) {
	q.Inspected = map[string]topology.Observation{}
	for {
		d := w.Relaying(q)
		if len(d.Inspect) == 0 {
			return d, nil
		}
		obs, err := e.Inspect(ctx, w.Observation, d.Inspect[0])
		if err != nil {
			return d, err
		}
		q.Inspected[d.Inspect[0]] = obs
	}
}

// Round is the state of one run of a plan of kind planner.Relay. Each of its links is carried like the lane of a
// recovery. Its steps are tried once, and after a failure the next round begins at the marks.
type Round struct {
	run    *Run
	engine RelayEngine
	plan   planner.Plan
	links  []*relayed
	// compared is set once the rows are found equal, stuck if another round would not make them so.
	compared, stuck bool
}

// NewRound makes the state of a round that was planned on obs. Of the options, Trigger and Policy are not used.
// Close it when the run has ended.
func NewRound(o Options, e RelayEngine, p planner.Plan, obs topology.Observation) *Round {
	o.Engine, o.Trigger = e, func() planner.Trigger { return planner.Trigger{} }
	if o.Conflicts != conflict.Stop { // between live nodes neither side is local or remote
		o.Conflicts = conflict.LastUpdateWins
	}
	run := func() *Run {
		r := New(o)
		r.obs = obs
		return r
	}
	r := &Round{run: run(), engine: e, plan: p}
	for _, planned := range p.Relays {
		l := &relayed{RelayedLink: planned, round: r, run: run(), lane: &lane{Lane: planned.Lane}}
		l.run.lanes[l.Target] = l.lane
		l.run.relay = func(c *carrier) replay.Mesh { return relayMesh{c, l} }
		r.links = append(r.links, l)
	}
	return r
}

// Execute runs the round. Rounds follow each other every second, so they publish no events of their own.
func (r *Round) Execute(ctx context.Context, cfg executor.Config) executor.Outcome {
	cfg.Handlers, cfg.Publisher = r.handlers(), unpublished{}
	exec, err := executor.NewOnce(cfg)
	if err != nil {
		return executor.Outcome{State: executor.Failed, Plan: r.plan, Err: err}
	}
	return exec.Run(ctx, r.plan)
}

type unpublished struct{}

func (unpublished) Publish(events.Event) error { return nil }

func (r *Round) handlers() map[planner.StepKind]executor.Handler {
	never := func(context.Context, planner.Plan, planner.Step) (bool, string, error) { return false, "", nil }
	all := map[planner.StepKind]executor.Handler{
		planner.StepVerify: handler{never, r.run.noting(r.verify)},
		planner.StepRemove: handler{never, r.remove},
	}
	for kind, do := range map[planner.StepKind]func(*relayed, context.Context) (executor.Result, error){
		planner.StepFence: (*relayed).fence, planner.StepSlots: (*relayed).reserve, planner.StepClone: (*relayed).clone,
		planner.StepAdvance: (*relayed).advance, planner.StepSubscribe: (*relayed).subscribe, planner.StepConfirm: (*relayed).confirm,
		planner.StepHandOver: (*relayed).handOver, planner.StepRelease: (*relayed).release,
	} {
		all[kind] = handler{never, func(ctx context.Context, _ planner.Plan, s planner.Step) (executor.Result, error) {
			return do(r.link(s.Node, s.Target), ctx)
		}}
	}
	return all
}

// link finds a link of the round; nil if it has none such.
func (r *Round) link(provider, subscriber string) *relayed {
	for _, l := range r.links {
		if l.Provider == provider && l.Target == subscriber {
			return l
		}
	}
	return nil
}

// Relayed is what a round has done for one link.
type Relayed struct {
	// Marked is set once the subscription was taken over, Done when all steps were done. Ended is set if the
	// subscription has the link back, Connected if it is known to work.
	Marked, Done, Ended, Connected bool
	// Repaired counts the rows of all links of the round.
	Transactions, Repaired int64
	// Failure is why a step has failed; nil also if the round has only made way for another plan.
	Failure *planner.Refusal
}

// Result picks from the outcome of the round what concerns one of its links.
func (r *Round) Result(d planner.Direction, out executor.Outcome) Relayed {
	l := r.link(d.Provider, d.Subscriber)
	res := Relayed{Marked: l.sub.Relayed(), Done: true, Ended: l.ended, Connected: l.connected}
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
			Reason: planner.NoRelay, Why: fmt.Sprintf("the relay of link %s through %s has failed: %v", d, l.Source, s.Err), Remedy: "remove the cause: it is tried again",
		}
		if f, is := errors.AsType[*topology.Fault](s.Err); is && f.Hint != "" {
			res.Failure.Node, res.Failure.Remedy = f.Node, f.Hint
		}
	}
	return res
}

// Close ends all sessions of the round, and with them its locks and temporary slots.
func (r *Round) Close(ctx context.Context) error {
	errs := []error{r.run.Close(ctx)}
	for _, l := range r.links {
		if l.reserved != nil {
			errs = append(errs, l.reserved.Close(ctx))
		}
		errs = append(errs, l.run.Close(ctx))
	}
	return errors.Join(errs...)
}

// remove drops a clone that no relay and no recovery uses.
func (r *Round) remove(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	if sub, err := r.run.lockRelay(ctx, s.Node, s.Target); err != nil || sub.TakenOver() {
		return executor.Result{}, cmp.Or(err, changed(s.Node, s.Target))
	}
	clone := p.Removes[0]
	return saying("clone %s dropped", clone.Name), r.engine.DropSlot(ctx, clone.Node, clone.Name)
}

// relayPoll is how often a rejoin looks whether the link that it waits for is relayed.
const relayPoll = 3 * time.Second

// admitRelay gives up a rejoin's locks if the reader's link comes to be relayed before end is called: the relay
// needs the recovery lock, and the rejoin waits for the relay. None begins until all fences are removed, so the
// locks have served their purpose by then.
func (r *Run) admitRelay(ctx context.Context, p planner.Plan, reader string) (end func()) {
	_, end = executor.UntilLost(ctx, relayPoll, func() error {
		if sub, _ := r.Engine.Observe(ctx, reader).From(p.Node); sub.Relayed() {
			return r.unlockAll(ctx)
		}
		return nil
	})
	return end
}

// slotOf reads a subscription's slot on its provider, and whether that is there with its WAL.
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
	return topology.Faultf(topology.Conflict, "link_changed", "link %s -> %s has changed since the plan was made", provider, subscriber)
}

func saying(format string, args ...any) executor.Result {
	return executor.Result{Evidence: fmt.Sprintf(format, args...)}
}
