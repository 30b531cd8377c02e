package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/data/compare/merge"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/sequences"
	"healer/internal/mesh"
	"healer/internal/rules/partial"
	"healer/internal/rules/restore"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Options configure one run of a plan.
type Options struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Repairs *repairs.Gate
	// Plan is the plan to run. The planner made it in response to Trigger, from the state of the mesh in Observation.
	Plan        planner.Plan
	Trigger     planner.Trigger
	Observation topology.Observation
	Choices
}

// Choices are what an operator or an agent has chosen for one run of a plan.
type Choices struct {
	// CatchUp limits each wait for replication.
	CatchUp   time.Duration
	Reconcile ReconcileOptions
	Fill      FillOptions
	// Display shows progress. A readmission needs none.
	Display Display
	// LockWait is how long to wait for the node's lock: the server may need a moment to notice that a run was killed.
	LockWait time.Duration
	// Locked is set if the caller holds that lock; see Lock.
	Locked bool
}

// Display shows the progress of long steps, until the returned end is called.
type Display interface {
	Comparing() (progress func(rowsync.Progress), end func())
	// Copying is called with an estimate of the number of rows, or 0 if there is none.
	Copying(total int64) (moved func(rows int64), done func(table topology.TableName, rows int64), end func())
}

// Report is what a run of a plan has found and done so far.
type Report struct {
	Tables    int
	Sequences []sequences.Set
	Notes     []string
	// Saved says where the versions of rows are that were replaced.
	Saved *topology.Repair
	// Reconciled is the report of a readmission's reconciliation.
	Reconciled merge.Report
	// Statements holds the SQL that links a new node, without passwords.
	Statements []Statement
	// The remaining fields describe a rebuild. PauseMS is how long the source applied no changes from its peers.
	RowsCopied, RowsCompared, PauseMS int64
	// Emptied is set once this run has removed the node's rows, and Copied once it has brought all of the source's.
	Emptied, Copied bool
}

// Workflow is a run of one of these plans. Its steps follow one another.
type Workflow interface {
	step.Workflow
	// Inspect checks the preconditions that an observation does not show: connection strings, privileges,
	// publications and tables. With survey, a readmission also reads the rows. It changes nothing.
	Inspect(ctx context.Context, survey bool) error
	// Report may also be called after a failure.
	Report() Report
}

// run is the state that all of these plans share.
type run struct {
	Options
	waiter *wait.Waiter
	// waiting says how the run's waits treat stopped links.
	waiting wait.Options
	// node, source and peers are the plan's. seen is the latest observation.
	node, source string
	peers        []string
	seen         topology.Observation
	tables       []engine.Replica
	// journaled is set if the source publishes the journal of schema changes, which is not among the tables.
	journaled bool
	// to holds the node's planned subscription to each peer, and back each peer's planned subscription to the node.
	to, back map[string]engine.Link
	// kept holds the subscriptions that resume from a new slot. The others are recreated.
	kept map[engine.Pair]bool
	// stoppedToo is the answer of othersStopped.
	stoppedToo *bool
	// equal is the time up to which all rows of the node were found to be equal to the others'; zero if they
	// were not.
	equal  time.Time
	result Report
	unlock func()
}

// New returns the Workflow for the plan, without querying any server. The caller must close it.
func New(waiter *wait.Waiter, o Options) Workflow {
	r := newRun(waiter, o)
	switch o.Plan.Kind {
	case planner.Readmit:
		return &readmission{run: r}
	case planner.Drop:
		return &dropping{r}
	default:
		r.waiting.Copy, r.waiting.Source = r.node, r.source
		if o.Fill.Restore {
			return newRefilling(&filling{run: r})
		}
		if o.Fill.Replace {
			return newReplacing(&filling{run: r})
		}
		return &filling{run: r}
	}
}

func newRun(waiter *wait.Waiter, o Options) *run {
	nodes := o.Observation.Names()
	return &run{
		Options: o, waiter: waiter, waiting: wait.Options{Nodes: nodes, GiveUp: wait.Servers(o.Servers, nodes)},
		node: o.Plan.Node, source: o.Plan.Source, peers: o.Plan.Survivors, seen: o.Observation,
		to: map[string]engine.Link{}, back: map[string]engine.Link{}, unlock: func() {},
	}
}

// Rules implements step.Workflow.
func (r *run) Rules() step.Rules { return step.Rules{Lock: r.lock} }

// Close implements step.Workflow.
func (r *run) Close(context.Context) error {
	r.unlock()
	return nil
}

// Report implements Workflow.
func (r *run) Report() Report {
	out := r.result
	out.Tables, out.Reconciled.Repaired = len(r.tables), map[string]merge.Change{}
	out.Saved = r.waiter.Repair.Saved()
	return out
}

func (r *run) note(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.result.Notes, note) {
		r.result.Notes = append(r.result.Notes, note)
	}
}

// handlers returns the handlers that readmit, rebuild and add have in common, plus the plan's own.
func (r *run) handlers(bar string, own map[planner.StepKind]executor.Handler) map[planner.StepKind]executor.Handler {
	all := map[planner.StepKind]executor.Handler{
		planner.StepBar:     plain(func(ctx context.Context) error { return r.bar(ctx, bar) }),
		planner.StepFence:   onSurvivor(r.fenced, r.fence),
		planner.StepStop:    plain(r.stop),
		planner.StepBack:    plain(r.joinBack),
		planner.StepDrain:   plain(r.drain),
		planner.StepRelease: plain(r.release),
	}
	maps.Copy(all, own)
	for kind, h := range all {
		all[kind] = step.Checked(h.Check, r.waiter.WithResolved(h.Apply))
	}
	return all
}

// onSurvivor returns the handler for a step on one survivor. done decides from what the check step has observed.
func onSurvivor(done func(planner.Step) bool, apply func(context.Context, planner.Step) error) executor.Handler {
	return step.Checked(
		func(_ context.Context, _ planner.Plan, s planner.Step) (bool, string, error) {
			return done(s), s.Then, nil
		},
		func(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
			return plain(func(ctx context.Context) error { return apply(ctx, s) })(ctx, p, s)
		})
}

// measured wraps a step that is executed in every run, and returns figures.
func measured(do func(context.Context) (executor.Result, error)) step.Apply {
	return func(ctx context.Context, _ planner.Plan, s planner.Step) (executor.Result, error) {
		res, err := do(ctx)
		if err == nil && res.Evidence == "" {
			res.Evidence = s.Then
		}
		return res, err
	}
}

// plain is like measured, for a step without figures.
func plain(do func(context.Context) error) step.Apply {
	return measured(func(ctx context.Context) (executor.Result, error) { return executor.Result{}, do(ctx) })
}

// observe observes the mesh again. It fails if a node is unreachable, because that node would seem to have no subscriptions.
func (r *run) observe(ctx context.Context) error {
	r.seen = r.look(ctx)
	return cmp.Or(ctx.Err(), r.group().Unreachable())
}

// look reads the run's mesh. That lacks the nodes that a restore fills later, or that a rebuild leaves out.
func (r *run) look(ctx context.Context) topology.Observation {
	if r.Fill.Replace && len(r.absent()) > 0 {
		return partial.Among(r.lookAround(ctx), r.Observation.Names())
	}
	seen := mesh.New(r.Engine, r.Servers).Observe(ctx)
	if r.Fill.Restore {
		return restore.Among(seen, r.Observation.Names())
	}
	return seen
}

func (r *run) state(node string) topology.NodeState {
	n, _ := r.seen.Node(node)
	return n
}

func (r *run) target() topology.NodeState { return r.state(r.node) }

func (r *run) others() []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(r.seen.Nodes), func(n topology.NodeState) bool { return n.Name == r.node })
}

// LastLine is the last line of the driver's error, which lists all attempts.
func LastLine(problem string) error {
	lines := strings.Split(strings.TrimSpace(problem), "\n")
	return errors.New(strings.TrimSpace(lines[len(lines)-1]))
}
