package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/data/merge"
	"healer/internal/data/repairs"
	"healer/internal/data/rowsync"
	"healer/internal/data/sequences"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Options configure a Run.
type Options struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Repairs *repairs.Gate
	// Plan was made for Trigger from Observation.
	Plan        planner.Plan
	Trigger     planner.Trigger
	Observation topology.Observation
	// CatchUp limits each wait for replication.
	CatchUp time.Duration
	Merge   MergeOptions
	Fill    FillOptions
	// Display shows progress. A readmission needs none.
	Display Display
}

// Display shows the progress of long steps, until the returned end is called.
type Display interface {
	Comparing() (progress func(rowsync.Progress), end func())
	// Copying is given an estimate of the rows; 0 if there is none.
	Copying(total int64) (moved func(rows int64), done func(table topology.TableName, rows int64), end func())
}

// Report is what a run has found and done so far.
type Report struct {
	Tables    int
	Sequences []sequences.Set
	Notes     []string
	// Merged and Saved are those of a readmission.
	Merged merge.Report
	Saved  *topology.Repair
	// The rest is that of a rebuild. PauseMS is how long the source applied no changes of its peers.
	RowsCopied, RowsCompared, PauseMS int64
}

// Run is the state of one run of one plan. Its steps follow one another.
type Run struct {
	Options
	// node, source and peers are the plan's. seen is the latest observation.
	node, source string
	peers        []string
	seen         topology.Observation
	tables       []engine.Replica
	// to has how the node will read from each peer, back how each peer will read from the node.
	to, back map[string]engine.Link
	// kept are the subscriptions that read on from a new slot. The others are made anew.
	kept map[engine.Pair]bool
	// equal is the time up to which all rows of the node were found to be equal to the others'; zero if they
	// were not.
	equal time.Time
	merging
	adding
	result Report
	unlock func()
}

// New asks no server. The run has to be closed.
func New(o Options) *Run {
	return &Run{
		Options: o, node: o.Plan.Node, source: o.Plan.Source, peers: o.Plan.Survivors, seen: o.Observation,
		to: map[string]engine.Link{}, back: map[string]engine.Link{}, unlock: func() {},
	}
}

// Close ends the run's sessions, and with them its lock.
func (r *Run) Close(ctx context.Context) error {
	defer r.unlock()
	if r.merge == nil {
		return nil
	}
	defer r.endMerge()
	return r.merge.Close(ctx)
}

// Report may also be called after a failure.
func (r *Run) Report() Report {
	out := r.result
	out.Tables, out.Merged.Repaired = len(r.tables), map[string]merge.Change{}
	if r.merge != nil {
		out.Merged, out.Saved = r.merge.Report(), r.repair.Saved()
		out.Notes = slices.Concat(out.Notes, out.Merged.Notes)
	}
	return out
}

func (r *Run) note(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.result.Notes, note) {
		r.result.Notes = append(r.result.Notes, note)
	}
}

// Handlers are the handlers by kind of step.
func (r *Run) Handlers() map[planner.StepKind]executor.Handler {
	all := map[planner.StepKind]executor.Handler{
		planner.StepCheck:     plain(r.check),
		planner.StepBar:       plain(r.bar),
		planner.StepFence:     handler{r.fenced, r.fence},
		planner.StepStop:      plain(r.stop),
		planner.StepReserve:   measured(r.setSequences),
		planner.StepSurvey:    r.mergeStep(r.survey),
		planner.StepCompare:   r.mergeStep(r.mergeApart),
		planner.StepSequences: measured(r.setSequences),
		planner.StepJoin:      plain(r.join),
		planner.StepBack:      plain(r.joinBack),
		planner.StepVerify:    r.mergeStep(r.mergeJoined),
		planner.StepDrain:     plain(r.drain),
		planner.StepRelease:   plain(r.release),

		planner.StepUnfence: handler{r.unpaused, r.unpause},
		planner.StepClear:   plain(r.clear),
		planner.StepSchema:  plain(r.schema),
		planner.StepSlots:   plain(r.makeSlots),
		planner.StepCopy:    measured(r.copy),
		planner.StepCatchUp: plain(r.catchUp),
		planner.StepProtect: plain(r.protect),

		planner.StepRemove: handler{r.removed, r.removeAll},
	}
	if r.fills() {
		all[planner.StepVerify] = measured(r.verify)
	}
	return all
}

// handler is a step on one survivor. done goes by what the check step has observed.
type handler struct {
	done  func(planner.Step) bool
	apply func(context.Context, planner.Step) error
}

func (h handler) Check(_ context.Context, _ planner.Plan, s planner.Step) (bool, string, error) {
	return h.done(s), s.Then, nil
}

func (h handler) Apply(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	return plain(func(ctx context.Context) error { return h.apply(ctx, s) }).Apply(ctx, p, s)
}

// measured is a step that is done in every run.
type measured func(context.Context) (executor.Result, error)

func (measured) Check(context.Context, planner.Plan, planner.Step) (bool, string, error) {
	return false, "", nil
}

func (m measured) Apply(ctx context.Context, _ planner.Plan, s planner.Step) (executor.Result, error) {
	res, err := m(ctx)
	if err == nil && res.Evidence == "" {
		res.Evidence = s.Then
	}
	return res, err
}

// plain is such a step without figures.
func plain(do func(context.Context) error) measured {
	return func(ctx context.Context) (executor.Result, error) { return executor.Result{}, do(ctx) }
}

// knownWithin is how long to wait until the provider of each subscription is known.
const knownWithin = 10 * time.Second

// Observe reads all nodes until the provider of every subscription is known, or cannot be found.
func Observe(ctx context.Context, e *engine.Engine) (seen topology.Observation, err error) {
	limited, cancel := context.WithTimeout(ctx, knownWithin)
	defer cancel()
	for {
		if now := e.ObserveAll(limited); limited.Err() == nil || len(seen.Nodes) == 0 {
			seen = now
		}
		if seen.ProvidersKnown() || postgres.Pause(limited, 100*time.Millisecond) != nil {
			return seen, ctx.Err()
		}
	}
}

// observe fails if a node does not answer: it would seem to have no subscriptions.
func (r *Run) observe(ctx context.Context) (err error) {
	if r.seen, err = Observe(ctx, r.Engine); err != nil {
		return err
	}
	for _, n := range r.seen.Nodes {
		if !n.Reachable {
			return unreachable(n)
		}
	}
	return nil
}

func unreachable(n topology.NodeState) error {
	return &topology.Fault{
		Class: topology.Transient, Code: string(planner.NodeUnreachable), Node: n.Name,
		Hint: "see that the server runs and accepts the DSN", Err: LastLine(n.Problem),
	}
}

func (r *Run) state(node string) topology.NodeState {
	n, _ := r.seen.Node(node)
	return n
}

func (r *Run) target() topology.NodeState { return r.state(r.node) }

func (r *Run) others() []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(r.seen.Nodes), func(n topology.NodeState) bool { return n.Name == r.node })
}

// LastLine is the last line of the driver's error, which lists all attempts.
func LastLine(problem string) error {
	lines := strings.Split(strings.TrimSpace(problem), "\n")
	return errors.New(strings.TrimSpace(lines[len(lines)-1]))
}
