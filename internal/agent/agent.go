package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/api"
	"healer/config"
	"healer/control"
	"healer/detector"
	"healer/detector/gossip"
	"healer/events/natsbus"
	"healer/executor"
	"healer/internal/agent/hooks"
	"healer/internal/agent/tracing"
	"healer/internal/data/keyset"
	"healer/internal/data/repairs"
	"healer/internal/data/verification"
	"healer/internal/engines"
	"healer/internal/health/flow"
	"healer/internal/health/survey"
	"healer/internal/listen"
	"healer/keeper"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// stopLimit is the time limit for closing each part.
const stopLimit = 5 * time.Second

// Options configure an agent.
type Options struct {
	Config *config.Config
	// Node is the name of the node whose agent this is.
	Node string
	// Witness is true if the agent has no server: then Node names a witness.
	Witness bool
	// DataDir is the agent's own directory; it is created if missing.
	DataDir string
	// Version is shown in the status.
	Version string
	// Tracing is where the spans of recoveries go.
	Tracing tracing.Settings
	Log     *slog.Logger
}

// Agent is one running agent.
type Agent struct {
	cfg     *config.Config
	node    string
	self    config.Witness // where others find this agent
	host    listen.Host
	places  places
	witness bool
	version string
	log     *slog.Logger

	dir    *dataDir
	spill  string // for the touched keys of large gaps
	memory *memory
	view   *view
	lags   *lags
	facts  *facts
	relays relays
	flows  *flow.Monitor
	// notes are used by the reconcile loop only.
	notes planner.Notes
	// conclusions are those of all agents.
	conclusions conclusions
	// verifier compares what is written while nothing is lost, whole the tables; nil if that is off.
	// ledger has the rows that differ.
	verifier *verification.Verifier
	whole    *verification.Whole
	ledger   *verification.Ledger
	// left are rows for the next run of each recovery.
	left leftRows
	// rearmed makes the next pass retry at once what has failed.
	rearmed atomic.Bool
	// active is the run under way.
	active  active
	stopped stoppedPlans
	// linkPlans run beside the reconcile loop.
	linkPlans *linkPlans
	// proving has the nodes whose check is under way, marking the backlogs that are being marked.
	proving, marking sync.Map
	// before is the observation of the last pass.
	before topology.Observation
	// wake begins the next pass now, soon within activePause; passing is true during one.
	wake, soon chan struct{}
	passing    atomic.Bool
	// acts is true if this is the agent that acts.
	acts atomic.Bool
	// fatal gets the error that ends the agent.
	fatal chan error

	servers  map[string]*postgres.Server
	engine   *engine.Engine
	repairs  *repairs.Gate
	broker   *natsbus.Server
	bus      *natsbus.Bus
	journal  *executor.Journal
	tracer   *tracing.Tracer
	journals *journals
	gossip   *gossip.Gossip
	detector *detector.Detector
	control  *control.Store
	keeper   *keeper.Keeper
	hooks    *hooks.Hooks
	api      *api.Server
	tally    *api.Tally
	// certificates are those that this agent presents; complete before the API serves.
	certificates []endpointCertificate
	checks       selfChecks

	// closers close the parts, the latest first.
	closers []closer
	loops   sync.WaitGroup
}

// closer closes one part.
type closer struct {
	part string
	end  func(context.Context) error
}

// Run opens an agent, runs it until ctx ends, and closes it. It returns an error if the agent
// cannot start; later problems are shown in its status instead.
func Run(ctx context.Context, o Options) error {
	if len(o.Config.Nodes) == 1 {
		return steering("single_node", "add a second one first: healer node add NAME --dsn DSN --dry-run", "cluster %s has only one node", o.Config.Cluster)
	}
	a, err := open(ctx, o)
	if err != nil {
		return err
	}
	if a.capped() {
		a.log.Warn("plans are shown and not run", "why", cappedText, "remedy", "add a witness to the cluster file")
	}
	a.log.Info("agent is running", "witness", a.witness, "cluster", a.cfg.Cluster, "mode", a.cfg.Mode, "api", a.api.Addr(), "version", a.version)
	end := a.supervised(ctx)
	select {
	case <-ctx.Done():
	case err = <-a.fatal:
	}
	end()
	return errors.Join(err, a.close())
}

// supervised reports to the service manager that the agent is alive, until end is called. It asks
// the detector, on which everything else depends.
func (a *Agent) supervised(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { supervised(ctx, a.log, func() { a.detector.Verdicts() }) })
	return func() {
		cancel()
		watching.Wait()
	}
}

// open opens every part. If one cannot be opened, it closes the others again.
func open(ctx context.Context, o Options) (_ *Agent, err error) {
	self, err := ownEntry(o)
	if err != nil {
		return nil, err
	}
	a := &Agent{
		cfg: o.Config, node: o.Node, self: self, host: listen.System(), witness: o.Witness, version: o.Version, log: o.Log.With("agent", o.Node),
		view: newView(), linkPlans: newLinkPlans(), lags: newLags(), journals: newJournals(), left: leftRows{}, tally: api.NewTally(),
		wake: make(chan struct{}, 1), soon: make(chan struct{}, 1), fatal: make(chan error, 1),
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, a.close())
		}
	}()
	for _, part := range []func(context.Context, Options) error{
		a.openPlaces, a.openDir, a.openControl, a.openServers, a.openRepairs, a.openFlows, a.openEvents, a.openHooks, a.openVerification, a.openDetector, a.openAPI, a.startLoops,
	} {
		if err := part(ctx, o); err != nil {
			return a, err
		}
	}
	return a, nil
}

// onClose adds a part to be closed before those that were opened earlier.
func (a *Agent) onClose(part string, end func(context.Context) error) {
	a.closers = append([]closer{{part, end}}, a.closers...)
}

// close closes every part within its time limit.
func (a *Agent) close() error {
	var errs []error
	for _, c := range a.closers {
		ctx, cancel := context.WithTimeout(context.Background(), stopLimit)
		began := time.Now()
		err := c.end(ctx)
		a.log.Debug("part has stopped", "part", c.part, "took", time.Since(began))
		if err != nil {
			errs = append(errs, fmt.Errorf("stop %s: %w", c.part, err))
		}
		cancel()
	}
	a.closers = nil
	return errors.Join(errs...)
}

func (a *Agent) openDir(ctx context.Context, o Options) (err error) {
	if a.dir, err = openDataDir(o.DataDir, a.cfg.Cluster, a.node); err != nil {
		return err
	}
	a.onClose("data directory", func(context.Context) error { a.dir.close(); return nil })
	if a.memory, err = openMemory(a.dir.file("memory.json"), a.log); err != nil {
		return err
	}
	a.memory.ends.grown = a.passSoon
	a.notes.Sighted = a.memory.sightings()
	a.onClose("memory", func(context.Context) error { a.memory.save(); return nil })
	if a.spill, err = a.dir.sub("spill"); err != nil {
		return err
	}
	if err := keyset.RemoveSpilled(a.spill); err != nil {
		return dirFault("data_dir", "make the data directory writable for this user", err)
	}
	journal, err := a.dir.sub("journal")
	if err != nil {
		return err
	}
	if a.journal, err = executor.OpenJournal(journal, 0, 0); err != nil {
		return dirFault("journal", "make the data directory writable for this user", err)
	}
	a.onClose("journal", func(context.Context) error { return a.journal.Close() })
	a.recall()
	a.tracer = tracing.Start(ctx, tracing.Options{Settings: o.Tracing, Cluster: a.cfg.Cluster, Version: a.version, Log: a.log})
	a.onClose("tracing", a.tracer.Stop)
	return nil
}

// recall shows the latest recovery that this agent ran before it was restarted.
func (a *Agent) recall() {
	runs, err := a.journal.History()
	if err != nil {
		a.log.Warn("the journal cannot be read whole", "error", err)
	}
	for _, run := range runs {
		a.show(run)
	}
}

func (a *Agent) openServers(context.Context, Options) error {
	a.servers = map[string]*postgres.Server{}
	a.onClose("connections", func(context.Context) error {
		for _, s := range a.servers {
			s.Close()
		}
		return nil
	})
	for _, n := range a.cfg.Nodes {
		s, err := postgres.Open(n.Name, n.DSN)
		if err != nil {
			return err
		}
		a.servers[n.Name] = s
	}
	a.engine = engines.New(a.cfg.Engine, engine.Options{
		Cluster: a.cfg.Cluster, Servers: a.servers, Providers: a.memory.providers(), Feeds: a.memory.feeds(),
		Failures: a.memory.failures(), Log: a.log,
	})
	a.onClose("engine", func(context.Context) error { a.engine.Close(); return nil })
	a.facts = &facts{survey: survey.Survey{Config: a.cfg, Engine: a.engine, Servers: a.servers}, log: a.log}
	return nil
}

// startLoops starts the keeper and the loops.
func (a *Agent) startLoops(ctx context.Context, _ Options) error {
	if err := a.startKeeper(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	a.onClose("loops", func(context.Context) error {
		cancel()
		a.loops.Wait()
		return nil
	})
	a.checkSelf(ctx)
	promoted := newPromotions(a)
	a.loops.Go(func() { promoted.run(ctx) })
	a.loops.Go(func() { a.reconcile(ctx) })
	a.loops.Go(func() { a.look(ctx) })
	a.loops.Go(func() { a.watch(ctx) })
	a.loops.Go(func() { a.watchFlows(ctx) })
	a.loops.Go(func() { a.keepPublications(ctx) })
	for _, node := range a.cfg.Names() {
		a.loops.Go(func() { a.facts.watchCollations(ctx, a.view, node) })
	}
	if a.keeper != nil {
		a.loops.Go(func() { a.keepUpgradable(ctx) })
		a.followStandbys(ctx)
	}
	a.loops.Go(func() { a.relay(ctx) })
	a.loops.Go(func() { a.steer(ctx) })
	a.loops.Go(func() { a.follow(ctx) })
	a.loops.Go(func() { a.pruneRepairs(ctx) })
	if a.verifier != nil {
		a.loops.Go(func() { a.verifier.Run(ctx) })
	}
	if a.whole != nil {
		a.loops.Go(func() { a.whole.Run(ctx) })
	}
	return nil
}

// startKeeper starts the keeper of this node's recovery slots. In mode observe nothing is made on
// any server, and a witness has no node.
func (a *Agent) startKeeper(ctx context.Context) (err error) {
	if a.cfg.Mode == config.ModeObserve || a.witness {
		return nil
	}
	peers := a.peers()
	world := func() planner.World { return a.world(a.view.observation()) }
	a.keeper, err = keeper.New(keeper.Options{
		Node: a.node, Peers: peers,
		Store:    keeperStore{engine: a.engine, node: a.node, peers: peers, view: a.view, ends: a.memory.ends, last: new(seen), unverified: a.unverified, held: a.heldSlot(), world: world},
		Interval: a.cfg.Keeper.Interval, Limits: keeper.Limits{WarnBytes: a.cfg.Slots.WarnBytes},
		Trail: trailStore{a.engine, a.servers, a.node, a.view}, Window: keeper.Window(a.cfg.History),
		OnEvent: a.slotEvent, Log: a.log.With("component", "keeper"),
	})
	if err != nil {
		return err
	}
	a.keeper.Start(ctx)
	a.onClose("keeper", func(context.Context) error { a.keeper.Stop(); return nil })
	return nil
}

// peers are the other nodes.
func (a *Agent) peers() []string {
	return slices.DeleteFunc(a.cfg.Names(), func(n string) bool { return n == a.node })
}

// safePoint asks the keeper, which knows only this node's history.
func (a *Agent) safePoint(source, origin string, from topology.LSN) (topology.LSN, bool) {
	if source != a.node || a.keeper == nil {
		return 0, false
	}
	return a.keeper.Newest(origin, from)
}
