package workflow

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"healer/config"
	"healer/events"
	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/server/access"
	"healer/internal/rules/term"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/member"
	"healer/internal/workflow/missed"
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

// closeLimit is the time limit for closing the sessions of a plan that has run.
const closeLimit = 5 * time.Second

// Env is the environment in which an agent or a command runs plans.
type Env struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Repairs *repairs.Gate
	// Name identifies the agent or the command in events and in the journal.
	Name string

	// The remaining fields are optional. Without a Publisher and a Journal, nothing is published or recorded.
	Publisher events.Publisher
	Journal   executor.Recorder
	Log       *slog.Logger
	// Lost returns the nodes that are judged lost by now.
	Lost func() []string
	// Paused is passed to wait.Waiter. Commands leave it nil, because a pause does not apply to them.
	Paused func(node string) bool
	// Primary returns the current primary; empty if there is none.
	Primary func() string
	// SpillDir is the directory for the touched keys of a large gap, and SafePoint finds an LSN in the source's WAL that precedes
	// a gap; see gap.Options.
	SpillDir  string
	SafePoint func(source, origin string, from topology.LSN) (topology.LSN, bool)
	// Failpoint lets tests end a run at a step's boundary, as if the process had died there; see executor.Config.
	Failpoint func(executor.At, planner.Step) error
}

// Job is a plan, with what it was made from.
type Job struct {
	Plan        planner.Plan
	Trigger     planner.Trigger
	Observation topology.Observation
	// Policy returns what operators currently allow. Recoveries and rejoins need it, because they plan again during the run.
	Policy func() planner.Policy

	// The remaining fields are optional. Next returns the current value of Trigger.Next.
	Next func() []string
	// KeepIn limits the operator's choice in a link plan (Trigger.Asked.Keep) to these tables.
	KeepIn []topology.TableName
	// Blocked is called every second with whatever is blocking the running plan. It gets nil if nothing is, and at the end.
	Blocked func(*planner.Refusal)
	// Earlier is Outcome.Uncompared from the previous run of the same recovery. Run closes these key sets, or
	// returns them again.
	Earlier []*keyset.Touched
	// Member has an operator's choices for add, readmit and rebuild.
	Member member.Choices
	// Schema is the work for a plan of kind planner.Schema.
	Schema agreed.Work
	// Rows limits a recovery to some survivors, and makes it copy rows instead of replaying transactions.
	Rows *Rows
}

// Outcome is how a run of a plan went.
type Outcome struct {
	executor.Outcome
	// Saved says where the row versions that the run replaced are saved; nil if there are none.
	Saved *topology.Repair
	// Uncompared are the keys of rows that a recovery removed to unblock apply workers, and has not compared yet. They exist
	// only in memory, and the next run needs them because no WAL has them.
	Uncompared []*keyset.Touched
	// Relayed is what a round of a relay has done for each of its links.
	Relayed map[planner.Direction]relay.Result
	// Member is what add, readmit or rebuild has found and done, also after a failure.
	Member member.Report
	// Unclean is why a session did not end cleanly.
	Unclean error
}

// Run carries out a plan of any kind, and returns when all its sessions have ended. The state is Yielded if it cannot start
// because another run has locked the node.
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
	out.Unclean = r.close(ctx, w)
	if out.Unclean != nil {
		r.Log.Debug("a session of the run did not end cleanly", "recovery", job.Plan.ID, "error", out.Unclean)
	}
	return out
}

// run holds the components that all kinds of plans use.
type run struct {
	Env
	job        Job
	nodes      *step.Nodes
	duplicates *linkheal.Resolver
	waiter     *wait.Waiter
}

// open assembles a run of a plan. It does not contact any server.
func open(env Env, job Job) *run {
	p := job.Plan
	env.Log = cmp.Or(env.Log, slog.New(slog.DiscardHandler))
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
	case planner.Add, planner.Rebuild: // these repair only duplicates and the node being filled
		purpose.Work = permit.Link
	case planner.Readmit, planner.Schema:
		o.Conflicts = betweenLiveNodes(o.Conflicts)
	default:
	}
	o.Repair = env.Repairs.Begin(purpose)
	if job.Rows != nil {
		o.Repair = job.Rows.Repair
	}
	r := &run{Env: env, job: job, nodes: step.NewNodes(env.Engine, o, job.Observation)}
	r.duplicates = linkheal.NewResolver(env.Engine, r.nodes)
	r.waiter = wait.New(env.Engine, r.nodes, r.duplicates)
	r.waiter.Paused = env.Paused
	return r
}

// betweenLiveNodes returns the conflict resolution to use between running nodes, where "local" and "remote" have no meaning.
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
	o := recovery.Options{Server: r.job.Trigger.Memory.Server(), DrainLimit: r.Config.Recovery.DrainTimeout, OneWriter: r.Config.Writers == config.WritersPrimary}
	if r.job.Rows != nil {
		o.Compare = r.job.Rows.Compare
	} else {
		o.Rows = r.job.Policy().Rows
	}
	return recovery.New(r.Engine, r.gaps(), r.waiter, o)
}

func (r *run) rejoin() *rejoin.Run {
	w := rejoin.New(r.Engine, r.gaps(), r.waiter, r)
	w.Links = r.duplicates
	r.waiter.Supply = missed.Supplier{
		Engine: r.Engine, Servers: r.Servers, Seen: r.job.Observation, Repair: r.waiter.Repair, Log: r.Log,
	}.UnlessLate
	if r.deliversUnsent() {
		w.DeliversUnsent = true
		nodes := append([]string{r.job.Plan.Node}, r.job.Plan.Readers...)
		o := schemachange.Options{Config: r.Config, Engine: r.Engine, Servers: r.Servers, Sound: nodes}
		w.Convert = schemachange.New(r.nodes, r.duplicates, o).ConvertUnsent
	}
	if r.handlesDeposedTail() {
		w.Terms = &rejoin.Terms{
			OneWriter: r.Config.Writers == config.WritersPrimary, ByColumn: len(r.Config.ByColumn) > 0, Primary: r.Primary,
			ReadOnly: r.makeReadOnly,
		}
		if r.deposesWriters() {
			w.Terms.Quorum = r.job.Trigger.Memory.Quorum
		}
	}
	return w
}

func (r *run) makeReadOnly(ctx context.Context, node string) error {
	n, _ := r.Config.Node(node)
	readOnly := access.New(r.Servers[node], n.DSN).Switch()
	defer readOnly.Close()
	_, err := readOnly.ReadOnly(ctx)
	return err
}

// deliversUnsent reports whether the run, instead of the apply workers, applies the transactions that a
// returned node had not sent.
func (r *run) deliversUnsent() bool {
	return r.job.Plan.Kind == planner.Rejoin && r.Config.Profile == config.HandsOff
}

// handlesDeposedTail reports whether the run decides, transaction by transaction, which unsent commits of a
// former primary to keep.
func (r *run) handlesDeposedTail() bool {
	return r.deliversUnsent() || r.job.Plan.Kind == planner.Rejoin && r.Config.Writers == config.WritersPrimary
}

// deposesWriters reports whether any lost node has a tail, and not only a primary.
func (r *run) deposesWriters() bool {
	return r.Config.Commit == config.CommitQuorum && r.Config.Writers != config.WritersPrimary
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
		SafePoint: r.SafePoint, SpillDir: r.SpillDir, Repeated: relayed,
		Definitions: r.Config.Recovery.DDL == config.ApplyDDL, AllDDL: r.Config.Recovery.DDL == config.ReplayDDL,
	})
}

// Replan implements executor.Replanner. The run uses the new observation from then on.
func (r *run) Replan(ctx context.Context, _ planner.Plan) (planner.Plan, *planner.Refusal, error) {
	t := r.job.Trigger
	t.Lost = r.Lost()
	if r.job.Next != nil {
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
	cfg := executor.Config{Agent: r.Name, Handlers: handlers, Replanner: r, Publisher: noPublisher{}, Failpoint: r.Failpoint}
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
		deposed := r.deposesWriters() || term.WasDeposed(r.job.Observation, r.job.Plan.Node)
		if r.handlesDeposedTail() && deposed { // it applies a backlog, and compares rows
			cfg.Deadlines[planner.StepUnfence] += r.Config.Recovery.SubscribeTimeout
		}
	}
	if !rules.Retry {
		return executor.NewOnce(cfg)
	}
	for kind := range executor.DefaultDeadlines() { // executor.New requires handlers for all recovery and rejoin steps
		if handlers[kind] == nil {
			handlers[kind] = step.Apply(unsupportedStep)
		}
	}
	return executor.New(cfg)
}

func unsupportedStep(_ context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	return executor.Result{}, codes.New("unknown_step").
		Errorf("internal error (please report it as a bug): a plan of kind %s has no step %s", p.Kind, s.Kind)
}

type noPublisher struct{}

func (noPublisher) Publish(events.Event) error { return nil }

func (r *run) close(ctx context.Context, w step.Workflow) error {
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	_, err := r.waiter.ForgetRemoved()
	return errors.Join(err, w.Close(closing))
}
