package recovery

import (
	"context"
	"errors"
	"sync"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/subtables"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/topology"
)

// Engine is what a recovery needs of the mesh, beyond replays and waits. *engine.Engine satisfies it.
type Engine interface {
	step.Marker
	subtables.DiscardLog
	Drain(ctx context.Context, node string, sub topology.Subscription, limit time.Duration) (topology.WorkerState, error)
	Fence(ctx context.Context, node string, sub topology.Subscription, lost topology.Identity) (topology.Fence, error)
	MarkGap(ctx context.Context, node, origin string, from, to topology.LSN) (topology.GapMark, error)
	CloneSlot(ctx context.Context, node, src, dst string) error
	Flush(ctx context.Context, node string) (topology.LSN, error)
	Progress(ctx context.Context, node, originName string, flush bool) (topology.LSN, error)
	Prepared(ctx context.Context, node string, sub topology.Subscription) ([]string, error)
	Publications(ctx context.Context, source, target, lost string) ([]string, error)
	LastCommit(ctx context.Context, node string, sub topology.Subscription) (time.Time, error)
	Stamped(ctx context.Context, node string, sub topology.Subscription, since time.Time) (bool, error)
}

// Options configure a Run.
type Options struct {
	// Server is the identity of the lost server, which is recorded on each survivor whose subscription to it is disabled; zero if
	// unknown.
	Server topology.Identity
	// DrainLimit bounds the wait for an apply worker to finish what it has received.
	DrainLimit time.Duration
	// Rows allows closing a gap by copying rows if the source's WAL turns out not to have the transactions.
	Rows bool
	// OneWriter is planner.Policy.OneWriter.
	OneWriter bool
	// Compare runs the comparison that copies those rows; nil means rowsync.Run.
	Compare Comparer
}

// Run is the state of one run of a plan of kind planner.Recovery.
type Run struct {
	*step.Nodes
	engine  Engine
	gaps    *gap.Replayer
	waiter  *wait.Waiter
	options Options

	// toFence has, by survivor, the subscription that is to be disabled next.
	toFence sync.Map
	// comparing serializes the copying of rows. Each comparison covers all tables on all nodes, so the next one
	// finds most rows equal.
	comparing sync.Mutex
	// unblocking is held while touched keys are read to unblock workers.
	unblocking sync.Mutex
	// unrepaired is the first reason why the step verify has left rows different.
	unrepaired error

	mu       sync.Mutex
	laggards map[string]*gap.Laggard
	// found accumulates the conflicts of all comparisons, because a row that one has repaired is equal in the next.
	found topology.ConflictLog
	// compared are the tables whose rows were compared on the survivors.
	compared []topology.TableName
	// without are the survivors that were lost while a replay was waiting for all survivors to catch up.
	without map[string]bool
}

// New makes a Run without contacting any server. The caller must close it.
func New(e Engine, gaps *gap.Replayer, waiter *wait.Waiter, o Options) *Run {
	if o.Compare == nil {
		o.Compare = rowsync.Run
	}
	return &Run{
		Nodes: gaps.Nodes, engine: e, gaps: gaps, waiter: waiter, options: o,
		laggards: map[string]*gap.Laggard{}, without: map[string]bool{},
	}
}

// Handlers implements step.Workflow. The verify step has no Check: its only durable record is the absence of a gap mark (the
// record on a laggard that its recovery is unfinished), and in that case the plan has no verify step.
func (r *Run) Handlers() map[planner.StepKind]executor.Handler {
	writing := func(apply step.Apply) step.Apply { return r.WithSaved(r.waiter.WithResolved(apply)) }
	return map[planner.StepKind]executor.Handler{
		planner.StepFence:     step.Checked(r.checkFence, r.applyFence),
		planner.StepClone:     step.Checked(r.checkClone, r.applyClone),
		planner.StepAdvance:   step.Checked(r.checkAdvance, r.applyAdvance),
		planner.StepSubscribe: step.Checked(r.checkSubscribe, writing(r.applySubscribe)),
		planner.StepRows:      step.Checked(r.checkRows, writing(r.applyRows)),
		planner.StepVerify:    writing(r.applyVerify),
		planner.StepRelease:   step.Checked(r.gaps.Released, r.applyRelease),
	}
}

// Rules implements step.Workflow.
func (*Run) Rules() step.Rules { return step.Rules{Retry: true, Deadlines: true} }

// Close implements step.Workflow.
func (r *Run) Close(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	for _, l := range r.laggards {
		errs = append(errs, l.Close(ctx))
	}
	clear(r.laggards)
	return errors.Join(errs...)
}

// laggardOf returns the state of the step's target, updated with its source and gap from the current plan.
func (r *Run) laggardOf(p planner.Plan, s planner.Step) (*gap.Laggard, error) {
	for _, pl := range p.Lanes {
		if pl.Target != s.Target {
			continue
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		l, ok := r.laggards[s.Target]
		if !ok {
			l = &gap.Laggard{}
			r.laggards[s.Target] = l
		}
		l.Lane = pl
		return l, nil
	}
	return nil, codes.New("lane_unknown").Errorf("internal error (please report it as a bug): "+
		"cannot replay missing transactions on node %q, because the recovery plan lists none for it", s.Target)
}
