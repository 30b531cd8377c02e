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
	"healer/internal/codes"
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
	// Links reads the node's WAL, and applies it in place of a disabled subscription.
	Links *linkheal.Resolver
	// DeliversUnsent is set if Links applies the node's unsent transactions, instead of PostgreSQL's apply workers.
	DeliversUnsent bool
	// Convert, if set, returns the options with which Links adapts them to the conversions that the node has missed.
	Convert func(ctx context.Context, node string, catchUp func()) (linkheal.Options, error)
	// Terms, if set, prevents the unsent transactions of a deposed primary from overriding what clients have written since.
	Terms *Terms

	engine  Engine
	gaps    *gap.Replayer
	waiter  *wait.Waiter
	planner executor.Replanner
	// locks keep out recoveries of the node, and rejoins by other agents.
	locks step.Locks
	// everyRow is true once this run has recorded on the servers that all rows must be compared with the node.
	everyRow atomic.Bool
	// delivering serializes the readers' use of Links, which allows one attempt at a time, and their work on a tail.
	delivering sync.Mutex
	// tailPassed is set, under delivering, once the tail is dealt with for the first reader.
	tailPassed bool
	// lagging is set, under delivering, once a reader has waited in vain for the node's migrations.
	lagging bool
}

// New makes a Run without contacting any server. The caller must close it.
func New(e Engine, gaps *gap.Replayer, waiter *wait.Waiter, planner executor.Replanner) *Run {
	return &Run{Nodes: gaps.Nodes, engine: e, gaps: gaps, waiter: waiter, planner: planner}
}

// Handlers implements step.Workflow. The check and drain steps run every time: a returned node must be checked right before the
// subscriptions to it are enabled again, and a completed drain leaves no record.
func (r *Run) Handlers() map[planner.StepKind]executor.Handler {
	writing := func(apply step.Apply) step.Apply { return r.WithSaved(r.waiter.WithResolved(apply)) }
	return map[planner.StepKind]executor.Handler{
		planner.StepCheck:   step.Apply(r.applyIdentity),
		planner.StepUnfence: step.Checked(r.checkUnfence, r.WithSaved(r.applyUnfence)),
		planner.StepDrain:   writing(r.applyDrain),
		planner.StepCompare: step.Checked(r.checkCompare, writing(r.applyCompare)),
		planner.StepRelease: step.Checked(r.gaps.Released, r.applyRelease),
	}
}

// Rules implements step.Workflow.
func (*Run) Rules() step.Rules { return step.Rules{Retry: true, Deadlines: true} }

// Close implements step.Workflow.
func (r *Run) Close(ctx context.Context) error { return r.locks.Release(ctx) }

// applyIdentity plans the rejoin again from a fresh observation, so that the planner refuses if anything is wrong with the
// node. It takes locks that keep out recoveries, and rejoins by other agents, for the rest of the run.
func (r *Run) applyIdentity(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	if err := r.lockRejoin(ctx, p); err != nil {
		return executor.Result{}, err
	}
	now, refusal, err := r.planner.Replan(ctx, p)
	if err != nil {
		return executor.Result{}, err
	}
	if refusal != nil {
		return executor.Result{}, refusalError(refusal)
	}
	if err := checkSameFences(p, now); err != nil {
		return executor.Result{}, err
	}
	if err := r.blockRecoveries(ctx, p); err != nil {
		return executor.Result{}, err
	}
	n, err := r.Observe(ctx, p.Node)
	if err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("system identifier %d, timeline %d, WAL up to %s; the other nodes have applied it up to %s",
			n.Identity.SystemID, n.Identity.Timeline, n.Flushed, p.Watermark),
	}, nil
}

// checkSameFences makes the run yield if a recovery has disabled another reader's subscription to the node since the plan was
// made. The plan would leave that subscription disabled, and its drain could wait for ever: stopped links of the node are healed
// only after all of its subscribers are enabled.
func checkSameFences(planned, now planner.Plan) error {
	for _, reader := range now.Survivors {
		if slices.Contains(planned.Readers, reader) && !slices.Contains(planned.Survivors, reader) {
			return codes.New(string(planner.RecoveryUnfinished)).On(reader).Conflict().
				Remedy("nothing to do: the agents plan the rejoin again").
				Errorf("the rejoin plan is out of date: a recovery has since disabled the subscription of %s to %s; "+
					"the rejoin is planned anew", reader, planned.Node)
		}
	}
	return nil
}

// refusalError converts the refusal of a running rejoin to an error. If the cause is temporary, the run yields instead of
// retrying, because this same agent may have to finish a recovery first.
func refusalError(r *planner.Refusal) error {
	class := topology.Permanent
	if r.Wait {
		class = topology.Conflict
	}
	return codes.New(string(r.Reason)).On(r.Node).Class(class).Remedy(r.Remedy).Wrap(r)
}

// checkUnfence reports the step as done if the fence mark, the server's record that Healer has disabled the subscription, is
// gone. Healer does not touch a subscription without that mark.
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

// stoppedByFence returns a reader's subscription to the node, and whether it is a native subscription that Healer has disabled
// because the node was lost.
func stoppedByFence(reader topology.NodeState, node string) (topology.Subscription, bool) {
	fence, _ := reader.FenceOf(node)
	sub, _ := reader.From(node)
	return sub, reader.Engine == "" && sub.Name == fence.Subscription && sub.Name != "" && !sub.Enabled
}

func (r *Run) unfence(ctx context.Context, p planner.Plan, reader topology.NodeState, fence topology.Fence) (executor.Result, error) {
	if sub, stopped := stoppedByFence(reader, p.Node); stopped && r.DeliversUnsent {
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

// drain waits until the returned node and one of its readers have each applied what the other had committed. A row replayed
// from a gap may block that, if the node had deleted and reinserted it.
func (r *Run) drain(ctx context.Context, p planner.Plan, reader string) error {
	p.Survivors = []string{p.Node, reader}
	return r.waiter.Barrier(r.waitOptions(p), step.Mutual(p.Survivors))(ctx)
}

// waitOptions returns options for a wait that considers the writes of all readers. The returned node will not resend a row that
// the wait removes, so such rows are first recorded for a comparison with it, unless all rows will be compared anyway.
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
