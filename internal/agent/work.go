package agent

import (
	"context"
	"path/filepath"
	"slices"
	"sync"

	"healer/config"
	"healer/executor"
	"healer/internal/agent/audit"
	"healer/internal/agent/facts"
	"healer/internal/agent/history"
	"healer/internal/agent/hooks"
	"healer/internal/agent/observe"
	"healer/internal/agent/orders"
	"healer/internal/agent/periodic"
	"healer/internal/agent/publish"
	"healer/internal/agent/reconcile"
	"healer/internal/agent/roledriver"
	"healer/internal/agent/schedule"
	"healer/internal/agent/schemasync"
	"healer/internal/agent/status"
	"healer/internal/agent/steer"
	"healer/internal/agent/upkeep"
	"healer/internal/codes"
	"healer/internal/data/migration/drift"
	"healer/internal/data/migration/recorder"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/roles"
	"healer/internal/health/flow"
	"healer/internal/health/survey"
	"healer/internal/workflow"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/member"
	"healer/keeper"
	"healer/topology"
)

// work has the parts that observe and heal the mesh under one configuration. A reload replaces it.
type work struct {
	parts
	// background has the goroutines of jobs, loops and plans.
	background sync.WaitGroup
	runner     *periodic.Runner
	table      *schedule.Table
	orders     *orders.Orders
	repairs    *repairs.Gate
	findings   *publish.Findings
	history    *history.History

	schemas    *drift.Watcher
	finder     linkheal.Finder
	facts      *facts.Facts
	disk       *facts.WALDisk
	recorders  *recorder.Recorders
	observer   *observe.Observer
	scheduler  *reconcile.Scheduler
	schemaSync *schemasync.Loop

	// keeper is nil in mode observe, where Healer creates nothing on any server, and on a witness.
	keeper       *keeper.Keeper
	publications *upkeep.Publications
	triggers     *upkeep.Triggers
	upgradable   *upkeep.Upgradable
	promotions   *upkeep.Promotions
	successors   *upkeep.Successors
	auditor      *audit.Auditor
	discards     *audit.Discards

	hooks      *hooks.Hooks
	controller *steer.Controller
	status     *status.Source
	saved      *status.Saved
}

// openWork creates the work for the current configuration, and makes the role and the API use it.
func (a *agent) openWork(ctx context.Context) error {
	dir, err := filepath.Abs(a.dir.Path)
	if err != nil {
		return codes.New("data_dir").Remedy("set --data-dir to an absolute path").Wrap(err)
	}
	w := &work{
		table:    schedule.New(a.Config.Cluster, member.NeedsChoice),
		orders:   &orders.Orders{Config: a.Config, Control: a.control, Agents: a.detector.Agents, Log: a.Log},
		findings: publish.NewFindings(a.Node, a.reporter.Report),
		finder:   linkheal.NewFinder(a.engine, a.servers, a.Log),
	}
	w.repairs = repairs.ForAgent(a.Config, a.engine, a.servers, repairs.Agent{
		Name: a.Node, DataDir: dir, Orders: w.orders.Current, Control: a.control,
		Saved: a.reporter.Saved, Held: a.reporter.Held,
	})
	a.wireObserving(w)
	a.wireReconciling(w)
	a.wireUpkeep(w)
	a.wireAudit(w)
	w.hooks, err = hooks.Start(ctx, hooks.Options{
		Bus: a.bus, Agent: a.Node, Hooks: a.Config.Hooks, Log: a.Log.With("component", "hooks"),
	})
	if err != nil {
		return err
	}
	w.onClose("hooks", func(context.Context) error { w.hooks.Stop(); return nil })
	a.wireAPI(w)
	a.role.Use(roledriver.Work{
		Config: a.Config, Observer: w.observer, Facts: w.facts, Repairs: w.repairs, InheritRoles: w.successors.Inherit,
		AwaitSchemas: w.schemaSync.AwaitSchemasReplicated, CompareKeyless: w.auditor.CompareKeyless,
	})
	a.working.Store(w)
	return nil
}

func (a *agent) closeWork(context.Context) error { return a.working.Load().close(a.Log) }

func (a *agent) wireObserving(w *work) {
	w.schemas = schemasync.NewWatcher(drift.Options{
		Source: drift.Source{Servers: a.servers}, Observation: a.view.Observation,
		End: func(node string) topology.LSN { return a.memory.Ends.Of(node).Flushed },
	}, a.Config.Schema, a.dir.File("schema-differences.json"), a.Log)
	w.facts = &facts.Facts{
		Survey: survey.Survey{Config: a.Config, Engine: a.engine, Servers: a.servers},
		Shared: w.findings, Schemas: w.schemas,
	}
	w.recorders = recorder.New(a.Node, a.servers, a.Log)
	w.disk = &facts.WALDisk{Server: a.servers[a.Node]}
	w.observer = &observe.Observer{
		Config: a.Config, Node: a.Node, Engine: a.engine, Detector: a.detector, Orders: w.orders, Table: w.table,
		Passes: a.passes, View: a.view, Memory: a.memory, Lags: a.lags, Facts: w.facts, Disk: w.disk,
		Reporter: a.reporter, Log: a.Log,
		Flows: flow.New(flow.Options{
			Mesh: a.engine, Blocker: w.finder.Blocker, Outdated: w.finder.Outdated, Prompt: a.oneWriter(),
		}),
	}
	w.runner = &periodic.Runner{Agent: a.Node, Snapshot: w.observer.Snapshot, Newer: a.view.Newer, Log: a.Log}
}

func (a *agent) wireReconciling(w *work) {
	w.history = &history.History{
		Node: a.Node, Starts: a.gossip.Starts, Table: w.table, Reporter: a.reporter, Journal: a.journal, Log: a.Log,
	}
	w.history.Recall()
	journal := executor.Publishing{Local: a.journal, Publisher: a.bus, Cluster: a.Config.Cluster}
	w.scheduler = &reconcile.Scheduler{
		Config: a.Config, Node: a.Node, Engine: a.engine, Servers: a.servers, Memory: a.memory, Orders: w.orders,
		Table: w.table, Passes: a.passes, Reporter: a.reporter, History: w.history, Repairs: w.repairs, Log: a.Log,
		Snapshot: w.observer.Snapshot, Observe: w.observer.Observe, Admit: a.detector.Admit, Go: w.background.Go,
		Slots:        &reconcile.SlotGuard{Node: a.Node, Engine: a.engine, Reporter: a.reporter, Log: a.Log},
		ReplacedRows: a.dir.File("replaced-rows.jsonl"), Note: w.runner.Note,
		RunEnv: workflow.Env{
			Config: a.Config, Engine: a.engine, Servers: a.servers, Repairs: w.repairs, Name: a.Node,
			Publisher: w.history, Journal: executor.Recorders{journal, a.tracer}, Log: a.Log,
			Lost: w.observer.Lost, Paused: w.orders.Paused, Primary: a.role.Primary,
			SpillDir: a.spill, Failpoint: failpoint(),
			SafePoint: func(source, origin string, from topology.LSN) (topology.LSN, bool) {
				if source != a.Node || w.keeper == nil {
					return 0, false // a keeper knows only the WAL of its own node
				}
				return w.keeper.Newest(origin, from)
			},
		},
	}
	w.scheduler.Open()
	w.schemaSync = &schemasync.Loop{
		Config: a.Config, Witness: a.Witness, Servers: a.servers, Table: w.table, Passes: a.passes,
		Snapshot: w.observer.Snapshot, Scheduler: w.scheduler, Schemas: w.schemas, Finder: w.finder,
		Primary: a.role.Primary, Note: w.runner.Note, Log: a.Log,
	}
	w.schemaSync.Open(a.dir.Path)
}

func (a *agent) wireUpkeep(w *work) {
	c := a.Config
	w.publications = &upkeep.Publications{
		Node: a.Node, Engine: a.engine, Ends: a.memory.Ends, Facts: w.facts, ReadOnly: !a.keepsSlots(), Log: a.Log,
	}
	w.triggers = &upkeep.Triggers{
		Config: c, Servers: a.servers, Schemas: w.schemas, Primary: a.role.Primary, Acts: w.scheduler.Acts, Log: a.Log,
		FailsToRecord: w.facts.FailsToRecord, Table: w.table,
	}
	w.upgradable = &upkeep.Upgradable{Node: a.Node, Server: a.servers[a.Node], Engine: a.engine, Log: a.Log}
	w.promotions = &upkeep.Promotions{Engine: a.engine, Servers: a.servers, OneWriter: a.oneWriter(), Log: a.Log}
	w.promotions.Open(a.memory.Nodes(c.Names()))
	w.successors = &upkeep.Successors{
		Node: a.Node, Snapshot: w.observer.Snapshot, Findings: w.findings, Survey: w.facts.Survey,
		Leads: a.role.Leads, Log: a.Log,
		Roles: roles.Mesh{
			Servers: a.servers, Local: c.Roles.Local, Advise: c.Mode != config.ModeAuto,
			Copy: c.Roles.Follow && c.Schema.Triggers && a.oneWriter(),
		},
	}
}

func (a *agent) wireAudit(w *work) {
	w.auditor = &audit.Auditor{
		Config: a.Config, Node: a.Node, Engine: a.engine, Servers: a.servers, Dir: a.dir, Repairs: w.repairs,
		Reporter: a.reporter, Findings: w.findings, Facts: w.facts, Lags: a.lags, Table: w.table,
		Snapshot: w.observer.Snapshot, Observe: w.observer.Observe, Acts: w.scheduler.Acts,
		CatalogChanges: w.publications.CatalogChanges, Note: w.runner.Note, Log: a.Log,
	}
	if !a.Witness {
		w.auditor.Open(a.heldSlot())
	}
	w.discards = &audit.Discards{
		Config: a.Config, Engine: a.engine, Servers: a.servers, Repairs: w.repairs, Facts: w.facts,
		Acts: w.scheduler.Acts, Comparable: w.auditor.Comparable, Log: a.Log,
	}
}

func (a *agent) wireAPI(w *work) {
	w.controller = &steer.Controller{
		Config: a.Config, Engine: a.engine, Control: a.control, Gossip: a.gossip, Orders: w.orders, Memory: a.memory,
		View: a.view, Snapshot: w.observer.Snapshot, Table: w.table, Passes: a.passes, Reporter: a.reporter,
		History: w.history, Repairs: w.repairs, Scheduler: w.scheduler, Role: a.role,
		RetryRepairs: w.auditor.RetryRepairs, Log: a.Log,
	}
	w.saved = &status.Saved{Cluster: a.Config.Cluster, Node: a.Node, Gate: w.repairs}
	w.status = &status.Source{
		Config: a.Config, Node: a.Node, Version: a.Version, Engine: a.engine, Servers: a.servers,
		Observer: w.observer, View: a.view, Lags: a.lags, Memory: a.memory, Facts: w.facts, Disk: w.disk,
		Orders: w.orders, Table: w.table, History: w.history, Repairs: w.repairs,
		Verification: w.auditor.Status, Primary: a.role.Status, Control: a.control, Detector: a.detector,
		Gossip: a.gossip, Bus: a.bus, Broker: a.broker, Hooks: w.hooks, Certificates: a.certificates,
		Findings: func() []topology.Finding {
			return slices.Concat(
				w.runner.Findings(), w.scheduler.Slots.Findings(), w.disk.Reading().Filling, a.role.Findings())
		},
	}
}

func (a *agent) oneWriter() bool { return a.Config.Writers == config.WritersPrimary }

func (a *agent) keepsSlots() bool { return !a.Witness && a.Config.Mode != config.ModeObserve }
