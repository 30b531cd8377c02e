package agent

import (
	"context"
	"fmt"
	"time"

	"healer/api"
	"healer/detector"
	"healer/detector/gossip"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/agent/hooks"
	"healer/internal/file/tlsfile"
	"healer/internal/setup/broker"
	"healer/postgres/probe"
)

// lastEvents is how long a stopping agent waits for the stream to accept its last events. If all agents stop at the same time,
// no stream is available, and the events stay in the outbox until the next start.
const lastEvents = time.Second

// openEvents starts the embedded NATS server, unless an external one is configured, and connects to NATS. It does not wait for
// the NATS cluster or the stream to be ready.
func (a *Agent) openEvents(ctx context.Context, _ Options) (err error) {
	dial := broker.Dial(a.cfg, "healer-"+a.node)
	dial.Log = a.log
	if a.cfg.EmbeddedNATS() && a.self.NATS.Client != "" {
		if err := a.openBroker(ctx); err != nil {
			return err
		}
	}
	if a.broker != nil {
		dial.InProcess = a.broker
	}
	outbox, err := a.dir.sub("outbox")
	if err != nil {
		return err
	}
	a.bus, err = natsbus.Connect(ctx, natsbus.Options{
		DialOptions: dial, Agent: a.node, Replicas: min(3, len(a.brokers())), Dir: outbox,
	})
	if err != nil {
		return err
	}
	a.reporter = &reporter{env: a.env, bus: a.bus, tally: api.NewTally()}
	a.onClose("events", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, lastEvents)
		defer cancel()
		return a.bus.Close(ctx)
	})
	return nil
}

// openHooks starts the operators' hooks.
func (w *work) openHooks(ctx context.Context, _ Options) (err error) {
	w.hooks, err = hooks.Start(ctx, hooks.Options{
		Bus: w.bus, Agent: w.node, Hooks: w.cfg.Hooks, Log: w.log.With("component", "hooks"),
	})
	if err != nil {
		return err
	}
	w.onClose("hooks", func(context.Context) error { w.hooks.Stop(); return nil })
	return nil
}

func (a *Agent) openBroker(ctx context.Context) error {
	store, err := a.dir.sub("jetstream")
	if err != nil {
		return err
	}
	access := natsbus.Authentication{TokenFile: a.cfg.NATS.TokenFile, ReaderTokenFile: a.cfg.NATS.ReaderTokenFile, Shared: hooks.Names(a.cfg.Hooks)}
	if t := a.cfg.NATS.TLS; t.CertFile != "" {
		access.TLS, err = a.certificate("nats", tlsfile.Files{Cert: t.CertFile, Key: t.KeyFile, CA: t.CAFile})
		if err != nil {
			return err
		}
	}
	var routes []string
	for _, route := range a.brokers() {
		if route != a.self.NATS.Cluster {
			routes = append(routes, route)
		}
	}
	var members []string
	for _, m := range a.cfg.Members() {
		if m.NATS.Cluster != "" {
			members = append(members, m.Name)
		}
	}
	a.broker, err = natsbus.StartServer(ctx, natsbus.ServerOptions{
		Node: a.node, Cluster: a.cfg.Cluster, Client: a.listenAddrs.client.Bind.String(), Route: a.listenAddrs.route.Bind.String(),
		ClientAt: a.self.NATS.Client, RouteAt: a.self.NATS.Cluster, Routes: routes, Members: members,
		StoreDir: store, Doors: access, Log: a.log,
	})
	if err != nil {
		return err
	}
	a.onClose("NATS server", a.broker.Shutdown)
	return nil
}

// brokers returns the addresses at which the embedded NATS servers connect to each other. With an external NATS it returns one
// empty string for each node.
func (a *Agent) brokers() []string {
	var routes []string
	for i, m := range a.cfg.Members() {
		if m.NATS.Cluster != "" || i < len(a.cfg.Nodes) {
			routes = append(routes, m.NATS.Cluster)
		}
	}
	return routes
}

// openDetector starts gossip and probes.
func (a *Agent) openDetector(ctx context.Context, _ Options) error {
	d := a.cfg.Detection
	var peers []gossip.Member
	for _, m := range a.cfg.Members() {
		peers = append(peers, gossip.Member{Name: m.Name, Addr: m.Gossip})
	}
	probers := map[string]detector.Prober{}
	for _, n := range a.cfg.Nodes {
		p, err := probe.New(n.DSN)
		if err != nil {
			return fmt.Errorf("node %s: %w", n.Name, err)
		}
		probers[n.Name] = a.yieldToShutdown(ctx, n, p)
	}
	var err error
	a.gossip, err = gossip.New(gossip.Config{
		Self: a.node, Cluster: a.cfg.Cluster, Members: peers, Build: a.version, ProbeInterval: d.Gossip.ProbeInterval,
		Bind: a.listenAddrs.gossip.Bind, Reached: a.listenAddrs.gossip.Reached,
		ProbeTimeout: d.Gossip.ProbeTimeout, GossipInterval: d.Gossip.Interval,
		KeyFile: a.cfg.Gossip.Keys, OnConflict: a.onConflict, Control: a.control, Logs: a.memory.ends, Ballots: a.role.member,
		Providers: a.engine, Log: a.log,
	})
	if err != nil {
		return err
	}
	a.detector, err = detector.New(detector.Options{
		Self: a.node, Members: a.cfg.Names(), Probers: probers, Gossip: a.gossip,
		Rules: detector.Rules{
			Quorum: detector.Quorum(d.Quorum), SilentAfter: d.SilentAfter,
			EvidenceTTL: d.EvidenceTTL, StartupGrace: d.StartupGrace, FailoverGrace: d.FailoverGrace, Witnesses: a.cfg.WitnessNames(),
			FlapAfter: d.FlapAfter, FlapWindow: d.FlapWindow, HoldDown: d.HoldDown, HoldDownMax: d.HoldDownMax,
			Fixed: detector.Fixed(d.Fixed),
		},
		Suspended: func() map[string]detector.Suspension { return suspended(a.control) }, OnAgents: a.passes.now,
		Timing: detector.Timing{ProbeInterval: d.ProbeInterval, ProbeTimeout: d.ProbeTimeout},
		Prior:  a.memory.lives(), Log: a.log.With("component", "detector"),
	})
	if err != nil {
		return err
	}
	if err := a.detector.Start(ctx); err != nil {
		return err
	}
	// An agent announces a planned stop. Otherwise the other agents would count it as a member that has gone silent.
	a.onClose("detector", a.detector.Leave)
	return nil
}

// eventSource gives the API its streams of events from the bus.
type eventSource struct{ bus events.Subscriber }

// Events implements api.EventSource. Each reader gets its own subscription, which blocks until the reader takes the next event.
func (s eventSource) Events(ctx context.Context, f events.Filter) (<-chan events.Event, error) {
	out := make(chan events.Event)
	stop, err := s.bus.Subscribe(ctx, f, func(e events.Event) {
		select {
		case out <- e:
		case <-ctx.Done():
		}
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() {
		stop()
		close(out)
	})
	return out, nil
}
