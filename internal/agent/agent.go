package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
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
	"healer/internal/agent/tracing"
	"healer/internal/setup/engines"
	"healer/internal/setup/listen"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/postgres/engine"
)

// stopLimit is how long each component may take to close.
const stopLimit = 5 * time.Second

// Options configure an agent.
type Options struct {
	Config *config.Config
	// Node is the name of the node that this agent runs for.
	Node string
	// Witness is true if the agent has no database and only votes. Node is then the name of the witness.
	Witness bool
	// DataDir is the agent's own directory; it is created if missing.
	DataDir string
	// Version is shown in the status.
	Version string
	// Reload delivers the configuration each time its file has been read again.
	Reload <-chan *config.Config
	// Others fetches the status of each agent, keyed by name. Hooks that notify an alerting service need it.
	Others func(context.Context, *config.Config) map[string]api.Status
	// Tracing says where to send the traces of recoveries.
	Tracing tracing.Settings
	Log     *slog.Logger
}

// Agent opens the components of an agent, connects them and closes them.
type Agent struct {
	// env has the configuration that the agent was opened with. After a reload, work may have a newer one.
	*env
	parts
	self        config.Witness // the addresses at which other agents reach this one
	host        listen.Host
	listenAddrs listenAddrs
	version     string

	dir     *dataDir
	spill   string // directory for the row keys of gaps that are too large for memory
	memory  *memory
	journal *executor.Journal
	tracer  *tracing.Tracer

	broker   *natsbus.Server
	bus      *natsbus.Bus
	gossip   *gossip.Gossip
	detector *detector.Detector
	api      *api.Server
	// certificates are the TLS certificates that this agent presents. The list is complete before the API starts.
	certificates []endpointCertificate

	// These are created before the detector starts, because it uses them. All other jobs are created after the detector.
	passes   *passes
	control  *control.Store
	reporter *reporter
	role     *roleDriver

	// view and lags hold the results of observations. They survive a reload, because role keeps using them.
	view    *view
	lags    *lags
	working atomic.Pointer[work]

	// fatal receives the error that stops the agent.
	fatal chan error
}

// parts tracks opened components, so that they can be closed in reverse order.
type parts struct {
	closers []closer
}

// closer closes one component.
type closer struct {
	part string
	end  func(context.Context) error
}

// Run opens an agent, runs it until ctx ends, and closes it. It returns an error if the agent
// cannot start; later problems are shown in its status instead.
func Run(ctx context.Context, o Options) error {
	if len(o.Config.Nodes) == 1 {
		return commandFault("single_node", "add a second node first: healer node add NAME --dsn DSN --dry-run", "cluster %s has only one node", o.Config.Cluster)
	}
	a, err := open(ctx, o)
	if err != nil {
		return err
	}
	if a.working.Load().orders.adviceOnly() {
		a.log.Warn("plans are not run without an operator's approval", "why", adviceOnlyText, "remedy",
			"add a witness (an agent without a database, on a third host) to the configuration file")
	}
	a.log.Info("agent is running", "witness", a.witness, "cluster", a.cfg.Cluster, "mode", a.cfg.Mode, "api", a.api.Addr(), "version", a.version)
	var running atomic.Pointer[Agent]
	running.Store(a)
	// The liveness check calls the detector, because everything else depends on it.
	end := superviseUntilEnd(ctx, a.log, func() { running.Load().detector.Verdicts() })
	for err == nil && ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case err = <-a.fatal:
		case next := <-o.Reload:
			a, err = a.reload(ctx, o, next)
			if err != nil {
				end()
				return err
			}
			running.Store(a)
		}
	}
	end()
	return errors.Join(err, a.close(a.log))
}

// superviseUntilEnd reports to the service manager that the agent is alive, until end is called.
func superviseUntilEnd(ctx context.Context, log *slog.Logger, alive func()) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { supervised(ctx, log, alive) })
	return func() {
		cancel()
		watching.Wait()
	}
}

// open opens every component. If one fails to open, it closes those that were opened before.
func open(ctx context.Context, o Options) (_ *Agent, err error) {
	self, err := ownEntry(o)
	if err != nil {
		return nil, err
	}
	a := &Agent{
		env:  &env{cfg: o.Config, node: o.Node, witness: o.Witness, log: o.Log.With("agent", o.Node)},
		self: self, host: listen.System(), version: o.Version, passes: newPasses(), view: newView(), lags: newLags(), fatal: make(chan error, 1),
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, a.close(a.log))
		}
	}()
	return a, inOrder(ctx, o,
		a.resolveListenAddrs, a.openDir, a.openControl, a.openServers, a.openEvents, a.openRole, a.openDetector, a.connectRole,
		a.openAPI, a.openWork, a.serve, a.startWork, a.startRole)
}

func inOrder(ctx context.Context, o Options, steps ...func(context.Context, Options) error) error {
	for _, step := range steps {
		if err := step(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// onClose registers a component, which will be closed before all that were registered earlier.
func (p *parts) onClose(part string, end func(context.Context) error) {
	p.closers = append([]closer{{part, end}}, p.closers...)
}

// close closes every component, allowing each stopLimit.
func (p *parts) close(log *slog.Logger) error {
	var errs []error
	for _, c := range p.closers {
		ctx, cancel := context.WithTimeout(context.Background(), stopLimit)
		began := time.Now()
		err := c.end(ctx)
		log.Debug("part has stopped", "part", c.part, "took", time.Since(began))
		if err != nil {
			errs = append(errs, fmt.Errorf("the agent did not stop its %s cleanly: %w", c.part, err))
		}
		cancel()
	}
	p.closers = nil
	return errors.Join(errs...)
}

func (a *Agent) openDir(ctx context.Context, o Options) (err error) {
	a.dir, err = openDataDir(o.DataDir, a.cfg.Cluster, a.node)
	if err != nil {
		return err
	}
	a.onClose("data directory", func(context.Context) error { a.dir.close(); return nil })
	a.memory, err = openMemory(a.dir.file("memory.json"), a.log)
	if err != nil {
		return err
	}
	a.memory.ends.grown = a.passes.written
	a.onClose("memory", func(context.Context) error { a.memory.save(); return nil })
	a.spill, err = a.dir.sub("spill")
	if err != nil {
		return err
	}
	if err := keyset.RemoveSpilled(a.spill); err != nil {
		return dirFault("data_dir", "make the data directory writable for this user", err)
	}
	journal, err := a.dir.sub("journal")
	if err != nil {
		return err
	}
	a.journal, err = executor.OpenJournal(journal, 0, 0)
	if err != nil {
		return dirFault("journal", "make the data directory writable for this user", err)
	}
	a.onClose("journal", func(context.Context) error { return a.journal.Close() })
	a.tracer = tracing.Start(ctx, tracing.Options{Settings: o.Tracing, Cluster: a.cfg.Cluster, Version: a.version, Log: a.log})
	a.onClose("tracing", a.tracer.Stop)
	return nil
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
	return nil
}

// openControl loads the operators' orders that this agent has stored.
func (a *Agent) openControl(context.Context, Options) error {
	path := a.dir.file("control.json")
	var saved []control.Entry
	if err := readJSON(path, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return dirFault("control", "remove the file: this agent then gets the current pauses, approvals and maintenances from the other agents", err)
	}
	a.control = control.NewStore(saved, func(es []control.Entry) error { return writeJSON(path, es) })
	return nil
}
