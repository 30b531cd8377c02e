package agent

import (
	"context"
	"path/filepath"

	"healer/config"
	"healer/events"
	"healer/executor"
	"healer/internal/agent/schedule"
	"healer/internal/data/repair/repairs"
	"healer/internal/health/flow"
	"healer/internal/health/survey"
	"healer/internal/workflow"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/member"
	"healer/planner"
)

// jobs are the components that observe and heal the mesh. A configuration reload replaces them.
type jobs struct {
	table      *schedule.Table
	observer   *observer
	history    *history
	local      *localNode
	scheduler  *scheduler
	comparer   *comparer
	controller *controller
	saved      *savedRepairs
	checks     selfChecks
	successors *successors
	// The loop of schemaSync does not run on a witness.
	schemaSync *schemaSync
}

// openJobs creates the jobs without starting them.
func (w *work) openJobs(context.Context, Options) error {
	dir, err := filepath.Abs(w.dir.path)
	if err != nil {
		return dirFault("data_dir", "set --data-dir to an absolute path", err)
	}
	gate := repairs.ForAgent(w.cfg, w.engine, w.servers, repairs.Agent{
		Name: w.node, DataDir: dir, Orders: w.orders.current, Control: w.control, Saved: w.reporter.reportSaved, Held: w.reporter.reportHeld,
	})
	j := &jobs{table: schedule.New(w.cfg.Cluster, member.NeedsChoice), saved: &savedRepairs{env: w.env, repairs: gate}}
	find := linkheal.NewFinder(w.engine, w.servers, w.log)
	j.observer = &observer{
		env: w.env, detector: w.detector, orders: w.orders, table: j.table, reporter: w.reporter, passes: w.passes,
		view: w.view, memory: w.memory, lags: w.lags,
		facts: &facts{survey: survey.Survey{Config: w.cfg, Engine: w.engine, Servers: w.servers}, shared: newSharedFindings(w.env, w.reporter), log: w.log},
		flows: flow.New(flow.Options{Mesh: w.engine, Blocker: find.Blocker, Outdated: find.Outdated, Prompt: w.cfg.Writers == config.WritersPrimary}),
	}
	j.observer.facts.schemas = newSchemaWatcher(j.observer, w.dir.file("schema-differences.json"))
	j.history = &history{env: w.env, starts: w.gossip.Starts, table: j.table, reporter: w.reporter, journal: w.journal, journals: newJournals()}
	j.history.recall()
	j.local = &localNode{env: w.env, observer: j.observer, reporter: w.reporter}
	j.scheduler = w.newScheduler(j, gate)
	j.schemaSync = newSchemaSync(j.scheduler, j.observer.facts.schemas, find, w.dir.path)
	j.successors = newSuccessors(j.observer, w.role.member.View)
	j.comparer = &comparer{env: w.env, dir: w.dir, repairs: gate, reporter: w.reporter}
	j.comparer.open(j.observer, j.scheduler.acts.Load)
	j.controller = &controller{
		env: w.env, control: w.control, gossip: w.gossip, orders: w.orders, observer: j.observer, table: j.table, scheduler: j.scheduler,
		passes: w.passes, reporter: w.reporter, history: j.history, repairs: gate, comparer: j.comparer, role: w.role,
	}
	w.jobs = j
	return nil
}

func (w *work) newScheduler(j *jobs, gate *repairs.Gate) *scheduler {
	return &scheduler{
		env: w.env, observer: j.observer, orders: w.orders, table: j.table, passes: w.passes, reporter: w.reporter, history: j.history, repairs: gate,
		chores: &chores{
			env: w.env, memory: w.memory, passes: w.passes, reporter: w.reporter, repairs: gate,
			slots: &slotGuard{env: w.env, reporter: w.reporter, checks: &j.checks},
		},
		witnessed: witnessed{},
		runEnv: workflow.Env{
			Config: w.cfg, Engine: w.engine, Servers: w.servers, Repairs: gate, Name: w.node,
			Publisher: concluding{w.reporter, &j.history.conclusions},
			Journal:   executor.Recorders{executor.Publishing{Local: w.journal, Publisher: w.bus, Cluster: w.cfg.Cluster}, w.tracer},
			Log:       w.log, Lost: j.observer.lost, Paused: w.orders.paused, SpillDir: w.spill, SafePoint: j.local.safePoint, Failpoint: failpoint(),
			Primary: func() string { return w.role.member.View().Node },
		},
		replacedRows: w.dir.file("replaced-rows.jsonl"),
		notes:        planner.Notes{Sighted: w.memory.sightings()}, uncompared: uncomparedRows{}, relayTotals: map[planner.Direction]*relayTotal{},
	}
}

// newStatusSource must be called after all TLS certificates have been opened.
func (w *work) newStatusSource() *statusSource {
	j := w.jobs
	return &statusSource{
		env: w.env, version: w.version, observer: j.observer, orders: w.orders, table: j.table, history: j.history, comparer: j.comparer,
		repairs: j.saved.repairs, checks: &j.checks, control: w.control, detector: w.detector, gossip: w.gossip, bus: w.bus,
		broker: w.broker, hooks: w.hooks, certificates: w.certificates, role: w.role,
	}
}

// startJobs starts the slot keeper and all loops.
func (w *work) startJobs(ctx context.Context, o Options) error {
	j := w.jobs
	if err := j.local.startKeeper(ctx, j.comparer.unverified); err != nil {
		return err
	}
	w.onClose("keeper", j.local.stopKeeper)
	ctx, cancel := context.WithCancel(ctx)
	w.onClose("loops", func(context.Context) error {
		cancel()
		w.background.Wait()
		return nil
	})
	for _, loop := range []func(context.Context){newPromotions(j.observer).run, j.controller.applyOrders, j.saved.pruneRepairs, w.follow} {
		w.background.Go(func() { loop(ctx) })
	}
	w.background.Go(func() { w.hooks.Notify(ctx, w.status.withOthers(o.Others)) })
	j.scheduler.start(ctx)
	j.observer.start(ctx, j.local.wakeKeeper)
	j.local.start(ctx)
	if !w.witness {
		w.background.Go(func() { j.observer.facts.schemas.Run(ctx) })
		w.background.Go(func() { j.schemaSync.run(ctx) })
		w.background.Go(func() { j.schemaSync.keepTriggers(ctx) })
		w.background.Go(func() { j.schemaSync.serveLocks(ctx, w.role.member.View) })
		j.successors.start(ctx)
	}
	j.comparer.start(ctx)
	discarded := &discards{env: w.env, observer: j.observer, repairs: j.saved.repairs, acts: j.scheduler.acts.Load}
	w.background.Go(func() { discarded.run(ctx) })
	j.checks.start(ctx, w.env, w.dir.path)
	if !w.witness {
		w.background.Go(func() { j.checks.guardLocks(ctx, j.observer) })
	}
	return nil
}

// follow passes the events of all agents to the jobs, beginning at the start of the event stream.
func (w *work) follow(ctx context.Context) {
	stop, err := w.bus.Subscribe(ctx, events.Filter{Kinds: ">", From: events.FromStart()}, func(e events.Event) {
		w.jobs.history.follow(e)
		w.jobs.comparer.followDivergence(e)
		w.jobs.observer.facts.shared.follow(e)
		w.jobs.table.Follow(e, w.node)
	})
	if err != nil {
		w.log.Warn("cannot subscribe to the event stream, so this agent will not show recoveries that other agents run", "error", err)
		return
	}
	<-ctx.Done()
	stop()
}
