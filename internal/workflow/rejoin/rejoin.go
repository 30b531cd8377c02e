package rejoin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"healer/executor"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine is what a rejoin needs of the mesh, beyond its waits. *engine.Engine satisfies it.
type Engine interface {
	step.Marker
	Unfence(ctx context.Context, node string, fence topology.Fence) error
	TakeOverFenced(ctx context.Context, node string, sub topology.Subscription, fence topology.Fence) error
	HandBack(ctx context.Context, node string, sub topology.Subscription) error
	Applies(ctx context.Context, pairs []engine.Pair) error
	Repeats(ctx context.Context, node string) (bool, error)
	Barrier(ctx context.Context, pairs []engine.Pair) error
	Flush(ctx context.Context, node string) (topology.LSN, error)
	Clock(ctx context.Context, node string) (time.Time, error)
	Tables(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error)
	ForgetMark(ctx context.Context, node, other, name string) error
}

// Run is the state of one run of a plan of kind planner.Rejoin.
type Run struct {
	*step.Nodes
	// Unsent, if set, applies what the node had not sent in place of PostgreSQL's own apply workers.
	Unsent *linkheal.Resolver
	// Terms, if set, keeps what a deposed primary had not sent out of the history that clients have gone on with.
	Terms *Terms

	engine  Engine
	gaps    *gap.Replayer
	waiter  *wait.Waiter
	planner executor.Replanner
	// locks keep out recoveries of the node, and other agents that would take it back.
	locks step.Locks
	// everyRow is true once this run has marked all rows for a comparison with the node.
	everyRow atomic.Bool
	// delivering lets the readers take turns at Unsent, which admits one attempt at a time, and at a tail.
	delivering sync.Mutex
}

// New asks no server. The run has to be closed.
func New(e Engine, gaps *gap.Replayer, waiter *wait.Waiter, planner executor.Replanner) *Run {
	return &Run{Nodes: gaps.Nodes, engine: e, gaps: gaps, waiter: waiter, planner: planner}
}

// Handlers implements step.Workflow. A returned node is always checked right before the fences are removed, and nothing
// records that a drain was passed.
func (r *Run) Handlers() map[planner.StepKind]executor.Handler {
	writing := func(apply step.Apply) step.Apply { return r.WithSaved(r.waiter.WithResolved(apply)) }
	return map[planner.StepKind]executor.Handler{
		planner.StepCheck:   step.Apply(r.applyIdentity),
		planner.StepUnfence: step.Checked(r.checkUnfence, r.WithSaved(r.applyUnfence)),
		planner.StepDrain:   writing(r.applyDrain),
		planner.StepCompare: step.Checked(r.checkCompare, writing(r.applyCompare)),
		planner.StepRelease: step.Checked(r.gaps.Released, r.gaps.Release),
	}
}

// Rules implements step.Workflow.
func (*Run) Rules() step.Rules { return step.Rules{Retry: true, Deadlines: true} }

// Close implements step.Workflow.
func (r *Run) Close(ctx context.Context) error { return r.locks.Release(ctx) }

// applyIdentity plans the rejoin again from a fresh observation; the planner refuses whatever is
// wrong with the node. From then on no recovery begins, and no other agent takes the node back.
func (r *Run) applyIdentity(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	if err := r.lockRejoin(ctx, p); err != nil {
		return executor.Result{}, err
	}
	_, refusal, err := r.planner.Replan(ctx, p)
	if err != nil {
		return executor.Result{}, err
	}
	if refusal != nil {
		return executor.Result{}, notNow(refusal)
	}
	if err := r.blockRecoveries(ctx, p); err != nil {
		return executor.Result{}, err
	}
	n, err := r.Observe(ctx, p.Node)
	if err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("system identifier %d, timeline %d, log up to %s; the survivors hold it up to %s",
			n.Identity.SystemID, n.Identity.Timeline, n.Flushed, p.Watermark),
	}, nil
}

// notNow makes an error of the refusal of a rejoin that has begun. If the cause may go away, the
// run ends instead of waiting: this agent itself may have to finish a recovery first.
func notNow(r *planner.Refusal) error {
	class := topology.Permanent
	if r.Wait {
		class = topology.Conflict
	}
	return &topology.Fault{Class: class, Code: string(r.Reason), Node: r.Node, Hint: r.Remedy, Err: r}
}

// checkUnfence: no mark is left. Without a mark the subscription is not Healer's business.
func (r *Run) checkUnfence(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	n, err := r.Observe(ctx, s.Node)
	if err != nil {
		return false, "", err
	}
	if _, marked := n.FenceOf(p.Node); marked {
		return false, "", nil
	}
	return true, fmt.Sprintf("no fence of %s is left on %s", p.Node, s.Node), nil
}

func (r *Run) applyUnfence(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	n, err := r.Observe(ctx, s.Node)
	if err != nil {
		return executor.Result{}, err
	}
	fence, marked := n.FenceOf(p.Node)
	if !marked {
		return executor.Result{Evidence: "there was no fence"}, nil
	}
	if err := r.markOwnComparison(ctx, p, n); err != nil {
		return executor.Result{}, err
	}
	if _, stopped := stoppedByFence(n, p.Node); !stopped || r.Terms == nil {
		return r.unfence(ctx, p, n, fence)
	}
	said, err := r.passTail(ctx, p, s.Node)
	if err == nil {
		n, err = r.Observe(ctx, s.Node)
	}
	if err != nil {
		return executor.Result{Evidence: said}, err
	}
	res, err := r.unfence(ctx, p, n, fence)
	res.Evidence = strings.Trim(said+"; "+res.Evidence, "; ")
	return res, err
}

// stoppedByFence returns a reader's subscription to the node if that is one of PostgreSQL's own, and a fence keeps it disabled.
func stoppedByFence(reader topology.NodeState, node string) (topology.Subscription, bool) {
	fence, _ := reader.FenceOf(node)
	sub, _ := reader.From(node)
	return sub, reader.Engine == "" && sub.Name == fence.Subscription && sub.Name != "" && !sub.Enabled
}

func (r *Run) unfence(ctx context.Context, p planner.Plan, reader topology.NodeState, fence topology.Fence) (executor.Result, error) {
	if sub, stopped := stoppedByFence(reader, p.Node); stopped && r.Unsent != nil {
		return r.deliverUnsent(ctx, p, reader.Name, sub, fence)
	}
	if err := r.engine.Unfence(ctx, reader.Name, fence); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("subscription %s enabled, mark removed", fence.Subscription)}, nil
}

func (r *Run) applyDrain(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	defer r.admitRelay(ctx, p, s.Node)()
	// Without writes the drain shows only that the servers are connected, not that changes are
	// applied.
	if err := r.engine.Applies(ctx, step.Mutual([]string{p.Node, s.Node})); err != nil {
		return executor.Result{}, err
	}
	if err := r.drain(ctx, p, s.Node); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("%s and %s have each applied what the other had committed", p.Node, s.Node)}, nil
}

// drain waits until the returned node and one that reads from it have applied what the other had
// committed. A row of a gap may block that, if the node had deleted it and written it again.
func (r *Run) drain(ctx context.Context, p planner.Plan, reader string) error {
	p.Survivors = []string{p.Node, reader}
	return r.waiter.Barrier(r.waitOptions(p), step.Mutual(p.Survivors))(ctx)
}

// waitOptions let the writes of all readers count. The node does not send again what was removed, so the rows are
// marked first for a comparison with it, unless all are compared anyway.
func (r *Run) waitOptions(p planner.Plan) wait.Options {
	p.Survivors = slices.Compact(slices.Sorted(slices.Values(slices.Concat([]string{p.Node}, p.Readers, p.Survivors))))
	return wait.Options{Nodes: p.Survivors, Unblock: r.waiter.AllWrites(p.Survivors, func(ctx context.Context, rows bykey.RowSet) error {
		if r.comparesAll(p.Node) {
			return nil
		}
		alive := p
		alive.Survivors = r.Alive(p.Survivors)
		return step.MarkUnsent(r.engine, alive)(ctx, rows)
	})}
}
