package steps

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/repairs"
	"healer/internal/data/replay"
	"healer/internal/data/rowsync"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

// Engine is what the handlers need from the mesh. postgres/engine satisfies it.
type Engine interface {
	Observe(ctx context.Context, node string) topology.NodeState
	ObserveAll(ctx context.Context, lost ...string) topology.Observation
	Inspect(ctx context.Context, obs topology.Observation, origin string) (topology.Observation, error)
	Recognise(ctx context.Context, obs topology.Observation, node string) (topology.Observation, error)

	Drain(ctx context.Context, node string, sub topology.Subscription, limit time.Duration) (topology.WorkerState, error)
	Fence(ctx context.Context, node string, sub topology.Subscription, lost topology.Identity) (topology.Fence, error)
	Unfence(ctx context.Context, node string, fence topology.Fence) error
	TakeOver(ctx context.Context, node string, sub topology.Subscription, cause topology.CauseKind) (topology.Takeover, error)
	Replayable(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error)
	HandBack(ctx context.Context, node string, sub topology.Subscription) error

	MarkGap(ctx context.Context, node, origin string, from, to topology.LSN) (topology.GapMark, error)
	UnmarkGap(ctx context.Context, node, origin string, to topology.LSN) error
	Owe(ctx context.Context, node, other, origin string) error
	OweRows(ctx context.Context, node, other, origin string, rows mark.Rows) error
	ForgetMark(ctx context.Context, node, other, name string) error
	CloneSlot(ctx context.Context, node, src, dst string) error
	AdvanceSlot(ctx context.Context, node, name string, lsn topology.LSN) (topology.LSN, error)
	DropSlot(ctx context.Context, node, name string) error

	Flush(ctx context.Context, node string) (topology.LSN, error)
	Progress(ctx context.Context, node, originName string, flush bool) (topology.LSN, error)
	Prepared(ctx context.Context, node string, sub topology.Subscription) ([]string, error)
	Barrier(ctx context.Context, pairs []engine.Pair) error
	Applies(ctx context.Context, pairs []engine.Pair) error
	Resume(ctx context.Context, node, subscription string) (bool, error)
	Tables(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error)
	ReceivedBy(ctx context.Context, subs map[string]topology.Subscription) (map[string][]topology.TableName, error)
	Publications(ctx context.Context, source, target, lost string) ([]string, error)
	Format(ctx context.Context, source, target, lost string) (engine.Format, error)
	Filters(ctx context.Context, source, target, lost string) (map[topology.TableName]string, error)
	Queue(ctx context.Context, node string) (topology.TableName, error)
	Discards(ctx context.Context, node string, sub topology.Subscription, since time.Time) ([]int64, error)
	Repeats(ctx context.Context, node string) (bool, error)
	Command(ctx context.Context, node, provider string, row map[string]string) (engine.Command, error)
	DoneAfter(ctx context.Context, node, lost string, lsn topology.LSN, earlier int) (done bool, mark string, err error)
	Conflicts(ctx context.Context, nodes ...string) (string, error)

	Replicas(ctx context.Context, node, provider string) ([]engine.Replica, error)
	LastCommit(ctx context.Context, node string, sub topology.Subscription) (time.Time, error)
	Stamped(ctx context.Context, node string, sub topology.Subscription, since time.Time) (bool, error)
}

// Server opens connections to one node. *postgres.Server satisfies it.
type Server interface {
	Database() string
	Session(ctx context.Context) (*pgconn.PgConn, error)
	Replication(ctx context.Context) (*pgconn.PgConn, error)
	// ApplyFailures is how often the apply worker of each subscription has failed.
	ApplyFailures(ctx context.Context) (map[string]int64, error)
}

// Options configure a Run.
type Options struct {
	Engine  Engine
	Servers map[string]Server
	// Repair admits what the run changes by its own decision, and saves what that replaces.
	Repair *repairs.Repair
	// Compare carries a gap as rows; nil means compare.Run.
	Compare Comparer
	// Wrap classifies the errors of a server.
	Wrap func(node string, err error) error
	// SafePoint returns the newest position of source's log known to lie before the gap of a
	// laggard that has applied origin up to from; false if none is known.
	SafePoint func(source, origin string, from topology.LSN) (topology.LSN, bool)
	// Trigger returns the trigger as it is now, with the nodes that are lost by now; Policy returns
	// what the operator allows now.
	Trigger func() planner.Trigger
	Policy  func() planner.Policy
	// DrainLimit bounds the wait for an apply worker to finish what it has
	// received.
	DrainLimit time.Duration
	// Conflicts is how conflicts are resolved where the engine itself does nothing about them.
	Conflicts conflict.Resolution
	// DDL allows a run to repeat on a laggard the replicated DDL of the gap.
	DDL bool
	// SpillDir is the directory for the touched keys of a large gap; if empty, they stay in memory.
	SpillDir string
	// Earlier are rows that an earlier run of the same recovery has left uncompared; see
	// Uncompared. The run closes them.
	Earlier []*keyset.Touched
	Log     *slog.Logger
}

// Run is the state of one run of one plan: its sessions and the touched keys. It is also the run's
// Replanner.
type Run struct {
	Options

	mu    sync.Mutex
	obs   topology.Observation
	lanes map[string]*lane
	// toFence has, by survivor, the subscription that is to be fenced next.
	toFence sync.Map
	// comparing is held while rows are carried: each comparison covers all tables of all nodes, so
	// the next one finds most rows equal.
	comparing sync.Mutex
	// free is held while touched keys are read to unblock workers.
	free sync.Mutex
	// removed are rows that were removed although no gap is known to have touched them, until they
	// are compared.
	removed []*keyset.Touched
	// found are the conflicts of all comparisons: what one has repaired is equal in the next.
	found topology.ConflictLog
	// compared are the tables whose rows were compared on the survivors.
	compared []topology.TableName
	// failures is how often each apply worker had failed at the last look.
	failures map[worker]int64
	halted   map[worker]halted
	// carrying are the laggards that do not have their gap yet.
	carrying map[string]bool
	// held are the sessions that hold recovery locks for a rejoin.
	held []*pgconn.PgConn
	// everyRow is true if this run compares all rows with the node that it takes back.
	everyRow bool
	// without are the survivors that were lost while a lane waited for all.
	without map[string]bool
	// relay is set if the run carries a link between live nodes: it adapts the mesh of a replay.
	relay func(*carrier) replay.Mesh
}

// New makes the state of a run. Close it when the run has ended.
func New(o Options) *Run {
	if o.Compare == nil {
		o.Compare = rowsync.Scan
	}
	return &Run{
		Options: o, lanes: map[string]*lane{}, removed: slices.Clone(o.Earlier),
		failures: map[worker]int64{}, halted: map[worker]halted{}, carrying: map[string]bool{}, without: map[string]bool{},
	}
}

// Handlers are the handlers by kind of step.
func (r *Run) Handlers() map[planner.StepKind]executor.Handler {
	return map[planner.StepKind]executor.Handler{
		planner.StepFence:     handler{r.checkFence, r.applyFence},
		planner.StepClone:     handler{r.checkClone, r.applyClone},
		planner.StepAdvance:   handler{r.checkAdvance, r.applyAdvance},
		planner.StepSubscribe: handler{r.checkSubscribe, r.noting(r.applySubscribe)},
		planner.StepRows:      handler{r.checkRows, r.noting(r.applyRows)},
		planner.StepVerify:    handler{r.checkVerify, r.noting(r.applyVerify)},
		planner.StepRelease:   handler{r.checkRelease, r.applyRelease},
		planner.StepSettle:    handler{r.checkSettle, r.noting(r.applySettle)},
		planner.StepCheck:     handler{r.checkIdentity, r.applyIdentity},
		planner.StepUnfence:   handler{r.checkUnfence, r.noting(r.applyUnfence)},
		planner.StepDrain:     handler{r.checkDrain, r.noting(r.applyDrain)},
		planner.StepCompare:   handler{r.checkCompare, r.noting(r.applyCompare)},
	}
}

// Replan observes the mesh again and makes a new plan.
func (r *Run) Replan(ctx context.Context, _ planner.Plan) (planner.Plan, *planner.Refusal, error) {
	trigger := r.Trigger()
	obs, err := r.look(ctx, trigger.Lost)
	if err != nil {
		return planner.Plan{}, nil, err
	}
	return Plan(ctx, r.Engine, trigger, obs, r.Policy())
}

// look observes all nodes but the lost ones, and records how often workers have failed. The run
// uses this observation from then on.
func (r *Run) look(ctx context.Context, lost []string) (topology.Observation, error) {
	counting := r.noteFailures(ctx, lost)
	obs := r.Engine.ObserveAll(ctx, lost...)
	counting(obs)
	if err := ctx.Err(); err != nil {
		return obs, err
	}
	r.mu.Lock()
	r.obs = obs
	r.mu.Unlock()
	return obs, nil
}

// Plan makes a plan, and first reads what the planner needs for it.
func Plan(ctx context.Context, e Engine, t planner.Trigger, obs topology.Observation, pol planner.Policy) (planner.Plan, *planner.Refusal, error) {
	seen := planner.Seen{Observation: obs}
	for {
		p, refusal, read := planner.Consider(t, seen, pol)
		if read == "" {
			return p, refusal, nil
		}
		var err error
		if seen, err = Read(ctx, e, seen, p.Node, read); err != nil {
			return p, nil, err
		}
	}
}

// Read adds to seen what the planner needs for a plan about the node. If a table is locked, it does
// not wait, but sets a refusal that may go away by itself.
func Read(ctx context.Context, e Engine, seen planner.Seen, node string, read planner.Reading) (planner.Seen, error) {
	if read == planner.ReadIdentity {
		obs, err := e.Recognise(ctx, seen.Observation, node)
		return planner.Seen{Observation: obs, Identity: true}, err
	}
	obs, err := e.Inspect(ctx, seen.Observation, node)
	if seen.Locked = locked(err); seen.Locked != nil {
		return seen, nil //nolint:nilerr // it is a refusal
	}
	return planner.Seen{Observation: obs, Identity: seen.Identity, Tables: true}, err
}

// locked is the refusal of a plan because a table is locked; nil for any other error.
func locked(err error) *planner.Refusal {
	f, ok := errors.AsType[*topology.Fault](err)
	if !ok || f.Code != postgres.CodeLocked {
		return nil
	}
	return &planner.Refusal{Reason: planner.TableLocked, Node: f.Node, Why: f.Err.Error(), Remedy: f.Hint, Wait: true}
}

// Uncompared are the rows that this run or an earlier one has removed to unblock workers, and that
// were not compared yet. The next run of the recovery needs them, because no log has them. The
// caller closes them.
func (r *Run) Uncompared() []*keyset.Touched {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := r.removed
	r.removed = nil
	return left
}

// Close ends all sessions of the run, and with them its locks.
func (r *Run) Close(ctx context.Context) error {
	r.mu.Lock()
	lanes, removed := r.lanes, r.removed
	r.lanes, r.removed = map[string]*lane{}, nil
	r.mu.Unlock()
	var errs []error
	for _, t := range removed {
		errs = append(errs, t.Close())
	}
	for _, l := range lanes {
		errs = append(errs, l.drop(ctx), l.setTouched(nil))
	}
	return errors.Join(append(errs, r.unlockAll(ctx))...)
}

// handler makes an executor.Handler from two functions.
type handler struct {
	check func(context.Context, planner.Plan, planner.Step) (bool, string, error)
	apply applyFunc
}

type applyFunc func(context.Context, planner.Plan, planner.Step) (executor.Result, error)

// noting adds to the evidence of a step where the versions are that the run has replaced so far.
func (r *Run) noting(apply applyFunc) applyFunc {
	return func(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
		res, err := apply(ctx, p, s)
		if saved := r.Repair.Saved(); saved != nil {
			res.Evidence = strings.TrimPrefix(res.Evidence+"; "+saved.Note(), "; ")
		}
		return res, err
	}
}

func (h handler) Check(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	return h.check(ctx, p, s)
}

func (h handler) Apply(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	return h.apply(ctx, p, s)
}

// observe reads one node. If it does not answer, the error is transient.
func (r *Run) observe(ctx context.Context, node string) (topology.NodeState, error) {
	n := r.Engine.Observe(ctx, node)
	if err := ctx.Err(); err != nil {
		return n, err
	}
	if !n.Reachable {
		return n, &topology.Fault{
			Class: topology.Transient, Code: "node_unreachable", Node: node,
			Hint: "see that the server runs and accepts the agent's DSN", Err: errors.New(n.Problem),
		}
	}
	return n, nil
}

// subscriptionTo returns the node's subscription to provider.
func subscriptionTo(n topology.NodeState, provider string) (topology.Subscription, error) {
	sub, ok := n.From(provider)
	if !ok {
		return sub, &topology.Fault{
			Class: topology.Permanent, Code: "no_subscription", Node: n.Name,
			Hint: "healer status shows the subscriptions that are known",
			Err:  fmt.Errorf("%s has no subscription to %s", n.Name, provider),
		}
	}
	return sub, nil
}

// session opens a new connection to a node. The caller closes it.
func (r *Run) session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	server, err := r.server(node)
	if err != nil {
		return nil, err
	}
	conn, err := server.Session(ctx)
	if err != nil {
		return nil, r.Wrap(node, err)
	}
	return conn, nil
}

func (r *Run) server(node string) (Server, error) {
	s, ok := r.Servers[node]
	if !ok {
		return nil, topology.Faultf(topology.Permanent, "node_unknown", "node %q is not in the cluster's file", node)
	}
	return s, nil
}
