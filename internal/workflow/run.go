package workflow

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"healer/config"
	"healer/events"
	"healer/executor"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/primary/term"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/member"
	"healer/internal/workflow/recovery"
	"healer/internal/workflow/rejoin"
	"healer/internal/workflow/relay"
	"healer/internal/workflow/schemachange"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// closeLimit is the time limit for closing a run's sessions.
const closeLimit = 5 * time.Second

// Env is what an agent or a command runs plans with.
type Env struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Repairs *repairs.Gate
	// Name is that of the agent or the command, in events and in the journal.
	Name string

	// The others may be left out. Without a Publisher and a Journal nothing is published or recorded.
	Publisher events.Publisher
	Journal   executor.Recorder
	Log       *slog.Logger
	// Lost returns the nodes that are judged lost by now.
	Lost func() []string
	// Paused is that of wait.Waiter. Commands are not paused.
	Paused func(node string) bool
	// Primary returns the node that has that role now; empty if none has.
	Primary func() string
	// SpillDir and SafePoint are those of gap.Options.
	SpillDir  string
	SafePoint func(source, origin string, from topology.LSN) (topology.LSN, bool)
	// Failpoint is that of executor.Config.
	Failpoint func(executor.At, planner.Step) error
}

// Job is a plan, with what it was made from.
type Job struct {
	Plan        planner.Plan
	Trigger     planner.Trigger
	Observation topology.Observation
	// Policy returns what the operator allows by now. Recoveries and rejoins need it, because they plan again.
	Policy func() planner.Policy

	// The others may be left out. Next returns the present value of Trigger.Next.
	Next func() []string
	// KeepIn limits the Keep of a plan for links to these tables.
	KeepIn []topology.TableName
	// Blocked is told every second what holds up the run; nil if nothing does, and at the end.
	Blocked func(*planner.Refusal)
	// Earlier is the Uncompared of the last run of the same recovery. Run closes them, or returns them again.
	Earlier []*keyset.Touched
	// Member has an operator's choices for add, readmit and rebuild.
	Member member.Choices
	// Schema is the work of a plan of that kind.
	Schema agreed.Work
	// Rows limits a recovery to some survivors and has it carry rows, not transactions.
	Rows *Rows
}

// Outcome is how a run went.
type Outcome struct {
	executor.Outcome
	// Saved says where the versions of rows are that the run has replaced; nil if there are none.
	Saved *topology.Repair
	// Uncompared are the rows that a recovery has removed to unblock workers, and has not compared yet. Its next run
	// needs them, because no log has them. They are in memory.
	Uncompared []*keyset.Touched
	// Relayed is what a round of a relay has done for each of its links.
	Relayed map[planner.Direction]relay.Result
	// Member is what add, readmit or rebuild has found and done, also after a failure.
	Member member.Report
	// Unclean is why a session did not end cleanly.
	Unclean error
}

// Run carries out a plan of any kind, and returns when all its sessions have ended. If it cannot begin because another
// run has the node, the state is Yielded.
func Run(ctx context.Context, env Env, job Job) Outcome {
	r := open(env, job)
	r.waiter.Remember(job.Earlier...)
	w := r.workflow()
	out := Outcome{Outcome: r.execute(ctx, w), Saved: r.nodes.Repair.Saved()}
	switch w := w.(type) {
	case *recovery.Run:
		out.Uncompared = r.waiter.TakeRemoved()
	case *relay.Round:
		out.Relayed = map[planner.Direction]relay.Result{}
		for _, l := range job.Plan.Relays {
			out.Relayed[l.Direction()] = w.Result(l.Direction(), out.Outcome)
		}
	case member.Workflow:
		out.Member = w.Report()
	}
	if out.Unclean = r.close(ctx, w); out.Unclean != nil {
		r.Log.Debug("a session of the run did not end cleanly", "recovery", job.Plan.ID, "error", out.Unclean)
	}
	return out
}

// run has the parts that the kinds of plans are made of.
type run struct {
	Env
	job        Job
	nodes      *step.Nodes
	duplicates *linkheal.Resolver
	waiter     *wait.Waiter
}

// open asks no server.
func open(env Env, job Job) *run {
	p := job.Plan
	if env.Log == nil {
		env.Log = slog.New(slog.DiscardHandler)
	}
	if env.Lost == nil {
		env.Lost = func() []string { return nil }
	}
	if env.Primary == nil {
		env.Primary = func() string { return "" }
	}
	o := step.Options{
		Servers: step.Servers(env.Servers), Lost: env.Lost, Log: env.Log.With("recovery", p.ID),
		Conflicts: conflict.Resolution(env.Config.Recovery.Conflicts),
	}
	purpose := repairs.Purpose{Work: permit.Work(p.Kind), Node: p.Node, Recovery: p.ID}
	switch p.Kind {
	case planner.Relay:
		purpose = repairs.Purpose{Work: permit.Link, Node: p.Node}
		o.Conflicts = betweenLiveNodes(o.Conflicts)
	case planner.Add, planner.Rebuild: // they repair only duplicates, and the node that is filled
		purpose.Work = permit.Link
	case planner.Readmit, planner.Schema:
		o.Conflicts = betweenLiveNodes(o.Conflicts)
	default:
	}
	if o.Repair = env.Repairs.Begin(purpose); job.Rows != nil {
		o.Repair = job.Rows.Repair
	}
	r := &run{Env: env, job: job, nodes: step.NewNodes(env.Engine, o, job.Observation)}
	r.duplicates = linkheal.NewResolver(env.Engine, r.nodes)
	r.waiter = wait.New(env.Engine, r.nodes, r.duplicates)
	r.waiter.Paused = env.Paused
	return r
}

// betweenLiveNodes is the resolution where neither side is local or remote.
func betweenLiveNodes(c conflict.Resolution) conflict.Resolution {
	if c == conflict.Stop {
		return c
	}
	return conflict.LastUpdateWins
}

// workflow makes the state for the kind of plan.
func (r *run) workflow() step.Workflow {
	switch p := r.job.Plan; p.Kind {
	case planner.Recovery:
		return r.recovery()
	case planner.Rejoin:
		return r.rejoin()
	case planner.Link:
		return r.link()
	case planner.Relay:
		return relay.New(r.Engine, r.gaps(), r.waiter, p)
	case planner.Schema:
		return schemachange.New(r.nodes, r.duplicates, schemachange.Options{
			Config: r.Config, Engine: r.Engine, Servers: r.Servers, Plan: p, Work: r.job.Schema, Sound: r.job.Trigger.Schema.Sound,
		})
	default:
		return r.member()
	}
}

func (r *run) recovery() *recovery.Run {
	o := recovery.Options{Server: r.job.Trigger.Memory.Server(), DrainLimit: r.Config.Recovery.DrainTimeout}
	if r.job.Rows != nil {
		o.Compare = r.job.Rows.Compare
	} else {
		o.Rows = r.job.Policy().Rows
	}
	return recovery.New(r.Engine, r.gaps(), r.waiter, o)
}

func (r *run) rejoin() *rejoin.Run {
	w := rejoin.New(r.Engine, r.gaps(), r.waiter, r)
	if r.deliversUnsent() {
		w.Unsent = r.duplicates
	}
	if r.keepsOneHistory() {
		w.Terms = &rejoin.Terms{
			Links: r.duplicates, OneWriter: r.Config.Writers == config.WritersPrimary, ByColumn: len(r.Config.ByColumn) > 0, Primary: r.Primary,
		}
	}
	return w
}

// deliversUnsent reports whether the run itself applies what a returned node had not sent.
func (r *run) deliversUnsent() bool {
	return r.job.Plan.Kind == planner.Rejoin && r.Config.Profile == config.HandsOff
}

// keepsOneHistory reports whether the run decides by transaction what counts of a deposed primary's last commits.
func (r *run) keepsOneHistory() bool {
	return r.deliversUnsent() || r.job.Plan.Kind == planner.Rejoin && r.Config.Writers == config.WritersPrimary
}

func (r *run) member() member.Workflow {
	return member.New(r.waiter, member.Options{
		Config: r.Config, Engine: r.Engine, Servers: r.Servers, Repairs: r.Repairs,
		Plan: r.job.Plan, Trigger: r.job.Trigger, Observation: r.job.Observation, Choices: r.job.Member,
	})
}

func (r *run) gaps() *gap.Replayer {
	relayed := r.job.Plan.Kind == planner.Relay
	return gap.New(r.Engine, r.nodes, gap.Options{
		SafePoint: r.SafePoint, SpillDir: r.SpillDir, Repeated: relayed, DDL: !relayed && r.Config.Recovery.DDL == config.ApplyDDL,
	})
}

// Replan implements executor.Replanner. The run goes by the new observation from then on.
func (r *run) Replan(ctx context.Context, _ planner.Plan) (planner.Plan, *planner.Refusal, error) {
	t := r.job.Trigger
	if t.Lost = r.Lost(); r.job.Next != nil {
		t.Next = r.job.Next()
	}
	obs, err := r.waiter.Refresh(ctx)
	if err != nil {
		return planner.Plan{}, nil, err
	}
	if r.job.Rows != nil {
		p, refusal := r.job.Rows.plan(t, obs)
		return p, refusal, nil
	}
	return Plan(ctx, r.Engine, t, obs, r.job.Policy())
}

func (r *run) execute(ctx context.Context, w step.Workflow) executor.Outcome {
	p, rules := r.job.Plan, w.Rules()
	if r.job.Rows != nil { // an operator waits for the report of one comparison
		rules = step.Rules{Quiet: true}
	}
	exec, err := r.executor(w.Handlers(), rules)
	if err != nil {
		return executor.Outcome{State: executor.Failed, Plan: p, Err: err}
	}
	if rules.Lock != nil {
		if err := rules.Lock(ctx); err != nil {
			return executor.Outcome{State: executor.Yielded, Plan: p, Err: err}
		}
	}
	if !rules.Quiet {
		defer postgres.KeepReady(ctx, r.Servers, p.Servers())()
	}
	if r.job.Blocked != nil {
		defer wait.Watch(ctx, wait.Servers(r.Servers, p.Servers()), r.Engine.Lacking, r.job.Blocked)()
	}
	return exec.Run(ctx, p)
}

func (r *run) executor(handlers map[planner.StepKind]executor.Handler, rules step.Rules) (*executor.Executor, error) {
	cfg := executor.Config{Agent: r.Name, Handlers: handlers, Replanner: r, Publisher: unpublished{}, Failpoint: r.Failpoint}
	if !rules.Quiet {
		cfg.Journal, cfg.Logger, cfg.Lost = r.Journal, r.Log, r.Lost
		if r.Publisher != nil {
			cfg.Publisher = r.Publisher
		}
	}
	if rules.Deadlines {
		cfg.Deadlines = deadlines(r.Config.Recovery)
		if r.deliversUnsent() {
			cfg.Deadlines[planner.StepUnfence] += rejoin.UnsentLimit
		}
		if r.keepsOneHistory() && term.WasDeposed(r.job.Observation, r.job.Plan.Node) { // it applies a backlog, and compares rows
			cfg.Deadlines[planner.StepUnfence] += r.Config.Recovery.SubscribeTimeout
		}
	}
	if !rules.Retry {
		return executor.NewOnce(cfg)
	}
	for kind := range executor.DefaultDeadlines() { // New wants those of a recovery and of a rejoin, whatever the plan
		if handlers[kind] == nil {
			handlers[kind] = step.Apply(foreignStep)
		}
	}
	return executor.New(cfg)
}

func foreignStep(_ context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	return executor.Result{}, topology.Faultf(topology.Permanent, "unknown_step", "a plan of kind %s has no step %s", p.Kind, s.Kind)
}

type unpublished struct{}

func (unpublished) Publish(events.Event) error { return nil }

func (r *run) close(ctx context.Context, w step.Workflow) error {
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	_, err := r.waiter.ForgetRemoved()
	return errors.Join(err, w.Close(closing))
}
