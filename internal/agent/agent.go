package agent

import (
	"context"
	"errors"
	"fmt"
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
	"healer/internal/agent/datadir"
	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/internal/agent/orders"
	"healer/internal/agent/publish"
	"healer/internal/agent/roledriver"
	"healer/internal/agent/status"
	"healer/internal/agent/systemd"
	"healer/internal/agent/tracing"
	"healer/internal/codes"
	"healer/internal/primary"
	"healer/internal/setup/listen"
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

// agent has the parts that a reload keeps.
type agent struct {
	Options
	parts
	self        config.Witness // the addresses at which other agents reach this one
	host        listen.Host
	listenAddrs listenAddrs

	dir     *datadir.Dir
	spill   string // directory for the row keys of gaps that are too large for memory
	memory  *memory.Memory
	control *control.Store
	journal *executor.Journal
	tracer  *tracing.Tracer

	servers  map[string]*postgres.Server
	engine   *engine.Engine
	broker   *natsbus.Server
	bus      *natsbus.Bus
	reporter *publish.Reporter
	role     *roledriver.Driver
	member   *primary.Member
	gossip   *gossip.Gossip
	detector *detector.Detector
	api      *api.Server
	// certificates are those that this agent presents. The list is complete before the work is opened.
	certificates []status.Certificate

	passes  *observe.Passes
	view    *observe.View
	lags    *observe.Lags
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
		return codes.New("single_node").Remedy("add a second node first: healer node add NAME --dsn DSN --dry-run").
			Errorf("cluster %s has only one node", o.Config.Cluster)
	}
	a, err := open(ctx, o)
	if err != nil {
		return err
	}
	if a.working.Load().orders.AdviceOnly() {
		a.Log.Warn("plans are not run without an operator's approval", "why", orders.AdviceOnlyText, "remedy",
			"add a witness (an agent without a database, on a third host) to the configuration file")
	}
	a.Log.Info("agent is running", "witness", a.Witness,
		"cluster", a.Config.Cluster, "mode", a.Config.Mode, "api", a.api.Addr(), "version", a.Version)
	var running atomic.Pointer[agent]
	running.Store(a)
	// The liveness check calls the detector, because everything else depends on it.
	end := superviseUntilEnd(ctx, a.Log, func() { running.Load().detector.Verdicts() })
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
	return errors.Join(err, a.close(a.Log))
}

// superviseUntilEnd reports to the service manager that the agent is alive, until end is called.
func superviseUntilEnd(ctx context.Context, log *slog.Logger, alive func()) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { systemd.Supervise(ctx, log, alive) })
	return func() {
		cancel()
		watching.Wait()
	}
}

// open opens every component. If one fails to open, it closes those that were opened before.
func open(ctx context.Context, o Options) (_ *agent, err error) {
	self, err := ownEntry(o)
	if err != nil {
		return nil, err
	}
	o.Log = o.Log.With("agent", o.Node)
	a := &agent{
		Options: o, self: self, host: listen.System(), fatal: make(chan error, 1),
		passes: observe.NewPasses(), view: observe.NewView(), lags: observe.NewLags(),
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, a.close(a.Log))
		}
	}()
	return a, inOrder(ctx,
		a.resolveListenAddrs, a.openDir, a.openControl, a.openServers, a.openEvents, a.openRole, a.openDetector,
		a.openAPI, a.openWork, a.serve, a.startWork, a.startRole)
}

func inOrder(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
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
