package executor

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"healer/events"
	"healer/planner"
	"healer/topology"
)

// Handler does the work of one kind of step.
//
// Its methods get the current plan: once healing a laggard has failed, that laggard is in neither Lanes nor Survivors. Errors
// are classified by topology.ClassOf, so an unclassified error is permanent. A method must return soon after its context ends.
type Handler interface {
	// Check reads from the catalogs whether the step is done already. The
	// evidence says what was read, for the journal.
	Check(ctx context.Context, p planner.Plan, s planner.Step) (done bool, evidence string, err error)
	// Apply does the step. It may be called again after an error, or after a crash at any point of an earlier call.
	//
	// A release step drops the clone on s.Node. It removes the gap mark (the record on a server that its recovery is unfinished)
	// from s.Target only if the target is among the plan's survivors, because there are also release steps for the clones of lost
	// targets.
	Apply(ctx context.Context, p planner.Plan, s planner.Step) (Result, error)
}

// Result describes what a step has done.
type Result struct {
	Evidence string
	// Figures are counters. Those named by the Figure constants are summed up, and others are passed on unchanged.
	Figures map[string]int64
	// Conflicts are the conflicts that the step encountered, and how it resolved them; nil if there were none. They are
	// reported even if Apply returns an error.
	Conflicts *topology.ConflictLog
}

// The figures that the outcome of a recovery is summed up from.
const (
	// FigureMissing: transactions in the laggard's gap, whether applied now or earlier.
	FigureMissing = "missing"
	// FigureTransactions: transactions applied on the target by this step.
	FigureTransactions = "transactions"
	// FigureCompared and FigureRepaired count the rows that the verify step has compared and repaired.
	FigureCompared = "rows_compared"
	FigureRepaired = "rows_repaired"
	// FigureConflicts: conflicts met while applying.
	FigureConflicts = "conflicts"
)

// Replanner makes a new plan at the observe step, when all survivors have stopped replicating from the lost node and their
// progress does not change any more.
type Replanner interface {
	// Replan returns the plan that follows from the mesh as it is now; it must
	// have the given plan's id.
	Replan(ctx context.Context, p planner.Plan) (planner.Plan, *planner.Refusal, error)
}

// Config is what an Executor needs. Agent, Handlers, Replanner and Publisher
// must be given.
type Config struct {
	// Agent is the node whose agent runs plans.
	Agent string
	// Handlers has the handler for each kind of step. The executor does StepObserve itself.
	Handlers  map[planner.StepKind]Handler
	Replanner Replanner
	Publisher events.Publisher
	// Journal may be nil: then nothing is recorded.
	Journal Recorder
	// Logger discards when nil.
	Logger *slog.Logger
	// Deadlines bounds each kind of step, over all of its attempts; kinds not
	// listed have the deadline of DefaultDeadlines.
	Deadlines map[planner.StepKind]time.Duration
	// Lost returns the nodes judged lost now, as the detector has it. A step
	// that acts on a lost node ends within a second. Nil: none is ever lost.
	Lost func() []string
	// Now is time.Now when nil.
	Now func() time.Time
	// NewRun returns the name for a new run of a plan. If it is nil, names are 26 random characters.
	NewRun func() string
	// Failpoint is for tests: it is called at every boundary, and an error
	// ends the run on the spot, as if the process had died there.
	Failpoint func(At, planner.Step) error
}

// DefaultDeadlines returns how long each kind of step may take, over all of its attempts. The deadlines end steps that hang.
// Dead nodes are detected through Config.Lost instead.
func DefaultDeadlines() map[planner.StepKind]time.Duration {
	return map[planner.StepKind]time.Duration{
		planner.StepFence:     2 * time.Minute,
		planner.StepObserve:   time.Minute,
		planner.StepClone:     time.Minute,
		planner.StepAdvance:   5 * time.Minute,
		planner.StepSubscribe: 2 * time.Hour,
		planner.StepRows:      2 * time.Hour,
		planner.StepVerify:    time.Hour,
		planner.StepRelease:   2 * time.Minute,
		planner.StepCheck:     time.Minute,
		planner.StepUnfence:   time.Minute,
		planner.StepDrain:     time.Hour,
		planner.StepCompare:   2 * time.Hour,
	}
}

// rechecked returns the kinds of steps whose result is visible in the catalogs. They count as done only if
// Check confirms that after Apply.
func rechecked() map[planner.StepKind]bool {
	return map[planner.StepKind]bool{
		planner.StepFence: true, planner.StepClone: true, planner.StepRelease: true, planner.StepUnfence: true,
	}
}

// Executor runs plans. It is safe for concurrent use; it holds no state of a
// run.
type Executor struct {
	cfg     Config
	recheck map[planner.StepKind]bool
	oneTry  bool
}

// New checks the configuration, so that a missing handler shows here and not in
// the middle of a recovery.
func New(cfg Config) (*Executor, error) {
	if cfg.Agent == "" || cfg.Replanner == nil || cfg.Publisher == nil {
		return nil, errors.New("bug in the calling Go program: executor.New needs Config.Agent, Config.Replanner and Config.Publisher")
	}
	deadlines := DefaultDeadlines()
	for k := range deadlines {
		if k != planner.StepObserve && cfg.Handlers[k] == nil {
			return nil, fmt.Errorf("internal error (please report it as a bug): no handler is registered for plan steps of type %q", k)
		}
	}
	maps.Copy(deadlines, cfg.Deadlines)
	cfg.Deadlines = deadlines
	return &Executor{cfg: cfg.complete(), recheck: rechecked()}, nil
}

// complete fills in defaults for the optional fields.
func (cfg Config) complete() Config {
	if cfg.Journal == nil {
		cfg.Journal = noJournal{}
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Lost == nil {
		cfg.Lost = func() []string { return nil }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.NewRun == nil {
		cfg.NewRun = rand.Text
	}
	if cfg.Failpoint == nil {
		cfg.Failpoint = func(At, planner.Step) error { return nil }
	}
	return cfg
}

// noJournal is the journal of an executor that has none.
type noJournal struct{}

func (noJournal) Record(...Entry) error { return nil }
